//! Watches that are often interrupted and continue on another replica, and the check that they
//! reported every change once and in order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rand::RngExt;
use serde_json::Value;

use super::clients::Client;
use crate::api::text;

/// The time limit for a watch to report the last object.
const LIMIT: Duration = Duration::from_secs(60);

/// Objects by name, each with its UID (empty for pools) and version.
pub type Objects = BTreeMap<String, (String, u64)>;

/// An observation of a client of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchObservation {
    /// A list of all objects, and its version.
    List(Objects, u64),
    /// The watch continues after this version, with a new connection.
    Continued(u64),
    /// An event: its type, the object's name, UID and version.
    Event(String, String, String, u64),
}

/// Returns the objects of a list, and its version.
pub fn objects(list: &Value) -> anyhow::Result<(Objects, u64)> {
    let items = list["items"].as_array().with_context(|| list.to_string())?;
    let objects: anyhow::Result<Objects> = items.iter().map(identify).collect();
    Ok((objects?, version(list)?))
}

fn identify(object: &Value) -> anyhow::Result<(String, (String, u64))> {
    let metadata = &object["metadata"];
    Ok((text(&metadata["name"]), (text(&metadata["uid"]), version(object)?)))
}

fn version(object: &Value) -> anyhow::Result<u64> {
    text(&object["metadata"]["resourceVersion"]).parse().with_context(|| object.to_string())
}

/// Follows all objects below a path, on a random replica at a time, until it sees the object `last`.
pub fn follow(client: &mut Client, path: &str, last: &str) -> anyhow::Result<Vec<WatchObservation>> {
    let began = Instant::now();
    let (mut seen, mut since) = (vec![], None);
    loop {
        ensure!(began.elapsed() < LIMIT, "{path}: {last} was not reported in time; the end: {:?}", seen.last());
        let Some(after) = since else {
            if let Some((200, list)) = client.send("GET", path, None) {
                let (objects, version) = objects(&list)?;
                since = Some(version);
                let done = objects.contains_key(last);
                seen.push(WatchObservation::List(objects, version));
                if done {
                    return Ok(seen);
                }
            }
            continue;
        };
        let connected = Duration::from_millis(client.random.random_range(50..1500));
        let lines = client.stream(&format!("{path}?watch=true&resourceVersion={after}"), connected, last);
        seen.push(WatchObservation::Continued(after));
        for line in lines {
            let event: Value = serde_json::from_str(&line).with_context(|| line.clone())?;
            let (kind, object) = (text(&event["type"]), &event["object"]);
            if object["code"] == 410 {
                since = None;
                break;
            }
            let (name, (uid, version)) = identify(object)?;
            since = Some(version);
            if kind != "BOOKMARK" {
                let done = name == last;
                seen.push(WatchObservation::Event(kind, name, uid, version));
                if done {
                    return Ok(seen);
                }
            }
        }
    }
}

/// The result of a watch that was checked.
pub struct Followed {
    /// The objects that the client knows at the end.
    pub objects: Objects,
    /// The number of events.
    pub events: usize,
    /// The number of lists after the first one. Between a list and the events before it, changes may
    /// be missing.
    pub lists: usize,
}

/// Checks that a client missed nothing, and that nothing came twice or in the wrong order.
/// `created` has the UIDs of all objects that existed during the watch, as far as they are known.
/// With `global_order`, the order of events of different objects counts too.
pub fn check(seen: &[WatchObservation], created: &BTreeSet<String>, global_order: bool) -> anyhow::Result<Followed> {
    let mut followed = Followed { objects: Objects::new(), events: 0, lists: 0 };
    let (mut newest, mut continued, mut known) = (0, 0, BTreeSet::new());
    for (place, line) in seen.iter().enumerate() {
        let context = || format!("line {place}: {line:?}, after {:?}", &seen[place.saturating_sub(6)..place]);
        match line {
            WatchObservation::List(objects, version) => {
                followed.lists += usize::from(place > 0);
                known.extend(objects.values().map(|(uid, _)| uid.clone()));
                (followed.objects, newest) = (objects.clone(), *version);
            }
            WatchObservation::Continued(after) => continued = *after,
            WatchObservation::Event(kind, name, uid, version) => {
                followed.events += 1;
                let before = followed.objects.get(name).cloned();
                // If one change affected several objects, a new connection repeats all of them.
                if before == Some((uid.clone(), *version)) && *version == continued {
                    continue;
                }
                ensure!(!global_order || *version >= newest, "not in order of the versions: {}", context());
                newest = newest.max(*version);
                let same = before.as_ref().filter(|(before, _)| before == uid);
                ensure!(same.is_none_or(|(_, before)| before <= version), "an older version: {}", context());
                let is_new = same.is_none_or(|(_, before)| before < version);
                match kind.as_str() {
                    "ADDED" => {
                        ensure!(same.is_none(), "added twice: {}", context());
                        ensure!(before.is_none(), "the deletion before it is missing: {}", context());
                        ensure!(uid.is_empty() || !known.contains(uid), "added again: {}", context());
                        followed.objects.insert(name.clone(), (uid.clone(), *version));
                    }
                    "MODIFIED" => {
                        ensure!(same.is_some(), "its addition is missing: {}", context());
                        ensure!(is_new, "reported twice: {}", context());
                        followed.objects.insert(name.clone(), (uid.clone(), *version));
                    }
                    "DELETED" => {
                        ensure!(before.is_none() || same.is_some(), "another one was there: {}", context());
                        // A workload that was created and deleted at once is only reported as
                        // deleted.
                        ensure!(same.is_some() || !known.contains(uid), "deleted twice: {}", context());
                        followed.objects.remove(name);
                    }
                    other => bail!("unknown type {other:?}"),
                }
                known.insert(uid.clone());
            }
        }
    }
    let missing: Vec<&String> = created.difference(&known).collect();
    ensure!(followed.lists > 0 || missing.is_empty(), "never reported: {missing:?}");
    Ok(followed)
}
