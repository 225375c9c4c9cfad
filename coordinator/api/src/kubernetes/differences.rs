//! The events of a watch that has selectors, or whose objects are made from workloads.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use engine::state::Workload;
use protocol::ids::{LogIndex, Uid};
use serde_json::{Value, json};

use super::object::{name_of, version_of};
use super::read::Lister;
use super::views::Projection;
use crate::Api;
use crate::config::watch::by_name;
use crate::errors::ApiError;
use crate::objects::WorkloadCopy;
use crate::ring::WorkloadEvent;
use crate::watch::{self, Batch, EventWriter};

/// A set with one bit for each workload, in the order of their submission.
#[derive(Default)]
struct WorkloadSet(HashMap<u64, u64>);

impl WorkloadSet {
    fn insert(&mut self, workload: &Workload) {
        *self.0.entry(workload.order / 64).or_default() |= 1 << (workload.order % 64);
    }

    fn remove(&mut self, workload: &Workload) -> bool {
        let bit = 1 << (workload.order % 64);
        let word = self.0.remove(&(workload.order / 64)).unwrap_or(0);
        if word & !bit != 0 {
            self.0.insert(workload.order / 64, word & !bit);
        }
        word & bit != 0
    }
}

/// Fingerprints of objects by their names.
type Fingerprints = BTreeMap<String, u64>;

/// Writes the differences between a workload's selected objects and those that the client has.
pub struct Differences {
    lister: Lister,
    /// The version of the objects that the client has at the start; `None` if it is sent all.
    known: Option<LogIndex>,
    /// The objects that the client has of each workload that has not ended, if any.
    sent: HashMap<Uid, Fingerprints>,
    /// The ended workloads of which it has objects. Only their metadata can change, so the rest need not be kept.
    ended: WorkloadSet,
    /// The version from which `sent` was filled. A watch that continues has older objects of some workloads.
    listed_at: LogIndex,
    /// The workloads with older objects, except for deleted ones.
    changed: HashSet<Uid>,
    /// The last events before such a watch began.
    earlier: HashMap<Uid, Arc<WorkloadEvent>>,
}

impl Differences {
    pub fn new(api: &Api, lister: Lister, known: Option<LogIndex>, listed_at: LogIndex) -> Self {
        let earlier = known.filter(|known| *known < listed_at).map(|known| api.ring().latest_up_to(known));
        Self {
            lister,
            known,
            sent: HashMap::new(),
            ended: WorkloadSet::default(),
            listed_at,
            changed: HashSet::new(),
            earlier: earlier.unwrap_or_default(),
        }
    }

    fn fingerprint(&self, object: &Value) -> u64 {
        let mut hasher = DefaultHasher::new();
        match self.lister.projection {
            Projection::Workload | Projection::Native(_) | Projection::Scheduled(_) => {
                version_of(object).hash(&mut hasher)
            }
            // These have their workload's version, but change less often.
            Projection::Pods | Projection::Events => {
                let metadata = ["labels", "annotations", "finalizers", "deletionTimestamp"];
                metadata.map(|field| &object["metadata"][field]).hash(&mut hasher);
                (&object["spec"], &object["status"], &object["message"]).hash(&mut hasher);
            }
        }
        hasher.finish()
    }

    fn fingerprints(&self, objects: &[Value]) -> Fingerprints {
        objects.iter().map(|object| (name_of(object).to_owned(), self.fingerprint(object))).collect()
    }

    fn remember(&mut self, workload: &Workload, objects: &[Value]) {
        match objects {
            [] => {}
            _ if workload.phase.is_terminal() => self.ended.insert(workload),
            _ => drop(self.sent.insert(workload.uid, self.fingerprints(objects))),
        }
    }

    /// Returns what the client has of an ended workload: the objects that match, or all if new labels match none.
    fn take_ended(&mut self, workload: &Workload, since: LogIndex, all: &[Value]) -> Option<Fingerprints> {
        self.ended.remove(workload).then_some(())?;
        let matching: Vec<_> = all.iter().filter(|object| self.lister.selector.matches(object)).cloned().collect();
        let mut sent = self.fingerprints(if matching.is_empty() { all } else { &matching });
        if workload.version > since && self.lister.projection != Projection::Events {
            sent.values_mut().for_each(|fingerprint| *fingerprint = 0);
        }
        Some(sent)
    }

    /// Returns what the client has of an event's workload.
    fn take_sent(&mut self, api: &Api, event: &WorkloadEvent, since: LogIndex, all: &[Value]) -> Fingerprints {
        let kind = event.type_after(since);
        let is_unknown = self.changed.remove(&event.uid) || (kind == "DELETED" && event.position <= self.listed_at);
        if let Some(sent) = self.sent.remove(&event.uid) {
            return sent;
        }
        if !is_unknown || kind == "ADDED" || !event.is_visible(api) {
            return Fingerprints::new();
        }
        // If the event also stands for changes that the client has seen, that has a later state than any event.
        let earlier = self.earlier.remove(&event.uid).filter(|_| event.first > since);
        match earlier.as_ref().and_then(|earlier| earlier.copy_for(api)) {
            Some(copy) => self.fingerprints(&self.lister.objects(&copy)),
            // It may have any of them. A deletion too many does no harm, but a missing one would leave an object behind.
            None => all.iter().map(|object| (name_of(object).to_owned(), 0)).collect(),
        }
    }
}

impl EventWriter for Differences {
    fn begin_with(&mut self, _: &Api, batch: Batch) -> String {
        let mut lines = String::new();
        self.changed.extend(batch.deleted.iter().filter(|_| self.known.is_some()));
        for copy in &batch.copies {
            if self.known.is_some_and(|known| copy.workload.version > known) {
                self.changed.insert(copy.workload.uid);
                continue;
            }
            let objects = self.lister.objects(copy);
            if self.known.is_none() {
                lines.extend(objects.iter().map(|object| self.lister.format.line("ADDED", object)));
            }
            self.remember(&copy.workload, &objects);
        }
        lines
    }

    fn write(&mut self, api: &Api, event: &WorkloadEvent, since: LogIndex, lines: &mut String) {
        let Lister { projection, selector, format } = self.lister.clone();
        let copy = event.copy_for(api).filter(|_| event.is_visible(api));
        let objects = |copy: &WorkloadCopy| projection.objects(copy, &selector);
        let all = copy.as_deref().map(objects).unwrap_or_default();
        // A snapshot of another replica has replaced the state, and the record is gone without a trace.
        if copy.is_none() && event.is_visible(api) && !self.sent.contains_key(&event.uid) && !self.ended.0.is_empty() {
            let expired = ApiError::Expired("some deletions are no longer available: list again".into());
            return lines.push_str(&watch::line("ERROR", &expired.status()));
        }
        let of_ended = copy.as_ref().and_then(|copy| self.take_ended(&copy.workload, since, &all));
        let mut sent = of_ended.unwrap_or_else(|| self.take_sent(api, event, since, &all));
        let is_deleted = event.type_after(since) == "DELETED";
        let (matching, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|object| !is_deleted && selector.matches(object));
        for object in &matching {
            match sent.remove(name_of(object)) {
                None => *lines += &format.line("ADDED", object),
                Some(before) if before != self.fingerprint(object) => *lines += &format.line("MODIFIED", object),
                Some(_) => {}
            }
        }
        let mut others = by_name(others);
        for name in sent.into_keys() {
            let metadata = json!({"name": name, "namespace": event.key.namespace});
            let mut last = others.remove(&name).unwrap_or_else(|| format.without_content(metadata));
            last["metadata"]["resourceVersion"] = event.position.to_string().into();
            *lines += &format.line("DELETED", &last);
        }
        if let Some(copy) = copy {
            self.remember(&copy.workload, &matching);
        }
    }

    fn bookmark(&self, version: LogIndex) -> String {
        self.lister.format.bookmark(version)
    }
}
