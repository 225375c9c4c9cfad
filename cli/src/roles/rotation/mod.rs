//! Replaces the CA in a directory, that of machines or of users. Its files tell how far that has come:
//!
//! | after | `ca.pem` | `ca.key` | also |
//! |---|---|---|---|
//! | `trust` | both | old | `next.pem`, `next.key` |
//! | `reissue` | both | new | `next.pem` |
//! | `finish` | new | new | `retired.pem`, with all earlier CAs |
//!
//! Each change of a file is atomic, and repeating an interrupted step completes it.

mod deployed;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::Path;

use anyhow::Context;
pub use deployed::{can_connect, knows};

use crate::exit::Failure;

const TRUSTED: &str = "ca.pem";
const KEY: &str = "ca.key";
const NEXT: &str = "next.pem";
const NEXT_KEY: &str = "next.key";
const RETIRED: &str = "retired.pem";

/// A step in the replacement of a CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Step {
    /// First: create a new CA, and trust both
    Trust,
    /// Second: replace all keys and certificates with ones of the new CA
    Reissue,
    /// Third: stop trusting the old CA
    Finish,
    /// All three at once, with an interruption, because the key was stolen or lost
    Now,
}

/// The holders of a CA's certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holders {
    /// Replicas, agents and nodes.
    Machines,
    /// The API and its users.
    Users,
}

impl Step {
    /// Returns what the operator must do after this step.
    pub fn advice(self, holders: Holders) -> String {
        let deploy = match holders {
            Holders::Machines => {
                "Restart every replica, agent and node with the new files (in Kubernetes: `tidewater install`, and \
                 `tidewater join` for each cluster)"
            }
            Holders::Users => {
                "Give the coordinators the new files (in Kubernetes: `tidewater install`), and users new kubeconfigs"
            }
        };
        let then = match self {
            Self::Trust => "Only then continue with --rotate reissue",
            Self::Reissue => "Only then continue with --rotate finish",
            Self::Finish | Self::Now => "Until then, they still trust the old CA",
        };
        format!("{deploy}. {then}.")
    }
}

/// An atomic change of the directory.
enum Change {
    Write(&'static str, String),
    UseNextKey,
    RemoveNext,
}

impl Change {
    fn apply(&self, dir: &Path) -> std::io::Result<()> {
        match self {
            Self::Write(name, text) => return protocol::private_file::write(&dir.join(name), text.as_bytes()),
            Self::UseNextKey => fs::rename(dir.join(NEXT_KEY), dir.join(KEY))?,
            Self::RemoveNext => fs::remove_file(dir.join(NEXT))?,
        }
        fs::File::open(dir)?.sync_all()
    }
}

/// Takes a step. The caller then brings the certificates in the directory up to date.
pub fn rotate(dir: &Path, holders: Holders, step: Step) -> anyhow::Result<()> {
    let applied = plan(dir, holders, step)?.iter().try_for_each(|change| change.apply(dir));
    applied.with_context(|| format!("{}: make sure that it is writable and has space, and repeat this", dir.display()))
}

fn plan(dir: &Path, holders: Holders, step: Step) -> anyhow::Result<Vec<Change>> {
    let refuse = |why: &str| Err(Failure::input(format!("{}: {why}", dir.display())).into());
    let Some(trusted) = read(dir, TRUSTED)? else { return refuse("it has no ca.pem: name the directory of the CA") };
    if ["cert.pem", "tls.crt"].iter().any(|name| dir.join(name).exists()) {
        return refuse("this is the directory of a certificate: name that of its CA, usually the parent");
    }
    match (holders, dir.join("coordinator").exists()) {
        (Holders::Machines, true) => return refuse("this is the users' CA: use `tidewater access init --rotate`"),
        (Holders::Users, false) => return refuse("this is not the users' CA: use `tidewater identity --rotate`"),
        _ => {}
    }
    let retired = read(dir, RETIRED)?.unwrap_or_default();
    let has_next_key = dir.join(NEXT_KEY).try_exists()?;
    let begin = || -> anyhow::Result<_> {
        let (next, key) = match holders {
            Holders::Machines => coordinator::identity::successor::create(dir)?,
            Holders::Users => access::ca::create()?,
        };
        let trust = Change::Write(TRUSTED, joined(&trusted, &next));
        Ok((next.clone(), vec![Change::Write(NEXT_KEY, key), Change::Write(NEXT, next), trust]))
    };
    let finish = |next| {
        vec![Change::Write(RETIRED, joined(&retired, &trusted)), Change::Write(TRUSTED, next), Change::RemoveNext]
    };
    match (step, read(dir, NEXT)?) {
        (Step::Trust, None) if !dir.join(KEY).exists() => refuse("it has no ca.key: if that is lost, use --rotate now"),
        (Step::Trust, None) => Ok(begin()?.1),
        (Step::Trust, Some(next)) if has_next_key => Ok(vec![Change::Write(TRUSTED, joined(&trusted, &next))]),
        (Step::Trust, Some(_)) => {
            refuse("this step is over: repeat --rotate reissue, deploy it everywhere, and only then --rotate finish")
        }
        (Step::Reissue, Some(next)) if trusted.contains(&next) => {
            Ok(has_next_key.then_some(Change::UseNextKey).into_iter().collect())
        }
        (Step::Finish, Some(_)) if has_next_key => refuse("the old CA is still in use: first run --rotate reissue"),
        (Step::Finish, Some(next)) => Ok(finish(next)),
        (Step::Finish, None) if !retired.is_empty() => Ok(vec![]),
        (Step::Reissue | Step::Finish, _) => refuse("no new CA is trusted yet: begin with --rotate trust"),
        // The key of an unfinished replacement may have been stolen too.
        (Step::Now, unfinished) => {
            let (next, trust) = begin()?;
            let discard = unfinished.map(|_| Change::RemoveNext);
            Ok(discard.into_iter().chain(trust).chain([Change::UseNextKey]).chain(finish(next)).collect())
        }
    }
}

/// Appends certificates in PEM to others, unless they are there already.
fn joined(first: &str, second: &str) -> String {
    if first.contains(second) { first.to_owned() } else { format!("{}\n{second}", first.trim_end()) }
}

fn read(dir: &Path, name: &str) -> anyhow::Result<Option<String>> {
    let file = dir.join(name);
    match fs::read_to_string(&file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some).with_context(|| file.display().to_string()),
    }
}
