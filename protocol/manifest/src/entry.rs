//! Workloads as they were read, and names that are generated for them.

use protocol::api::{Metadata, WorkloadObject};
use protocol::ids::{BadName, Uid, WorkloadName};
use ring::digest::{SHA256, digest};
use serde::{Serialize, Serializer};
use serde_json::json;

/// The letters of a generated name. Without vowels, as in Kubernetes, they form no words.
const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// The number of letters that are generated.
const SUFFIX: usize = 5;
/// The longest prefix that is used. A longer one is cut, as in Kubernetes.
const MAX_PREFIX: usize = 63 - SUFFIX;
/// The most characters that a generated name takes from another text.
const MAX_STEM: usize = 40;
/// The annotation of a copy with the name of the first workload.
const ORIGINAL: &str = "tidewater.dev/rerun-of";

/// A workload that was read.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The workload. If its name is generated, the server chooses the final one.
    pub workload: WorkloadObject,
    /// The start of its name, if that is generated.
    pub prefix: Option<NamePrefix>,
    /// What its author should know about its text, and the other objects of its files.
    pub warnings: Vec<String>,
}

impl Entry {
    /// Returns a copy of a workload that runs it again, under a generated name.
    pub fn rerun_of(old: WorkloadObject) -> Self {
        let Metadata { name, namespace, labels, mut annotations, .. } = old.metadata.clone();
        // kubectl would take the copy for the object of the same file.
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
        annotations.remove(protocol::api::REPLACED_ANNOTATION);
        let prefix = NamePrefix::resembling(annotations.entry(ORIGINAL.into()).or_insert_with(|| name.to_string()));
        let metadata = Metadata { labels, annotations, ..Metadata::named(name, namespace) };
        let task = old.status.as_ref().and_then(|status| status.task_of.clone());
        let mut workload = WorkloadObject { metadata, status: None, ..old };
        if let Some(task) = task {
            workload.spec.set_parameters(&task.parameters);
            workload.metadata.set_commit(task.commit.as_deref());
        }
        workload.spec.hold = false;
        Self { workload, prefix: Some(prefix), warnings: vec![] }
    }

    /// Gives it a new uid unless it has one, and the name that the server will try first for that uid. From then on,
    /// the server takes all its copies for the same submission.
    pub fn assign_uid(&mut self) {
        let metadata = &mut self.workload.metadata;
        let uid = *metadata.uid.get_or_insert_with(new_uid);
        if let Some(prefix) = &self.prefix {
            metadata.name = prefix.name(uid, 0);
        }
    }
}

/// Returns a UID that nobody has used.
pub fn new_uid() -> Uid {
    Uid(uuid::Uuid::now_v7().as_u128())
}

impl From<WorkloadObject> for Entry {
    fn from(workload: WorkloadObject) -> Self {
        Self { workload, prefix: None, warnings: vec![] }
    }
}

impl Serialize for Entry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(prefix) = &self.prefix else { return self.workload.serialize(serializer) };
        let mut object = serde_json::to_value(&self.workload).map_err(serde::ser::Error::custom)?;
        if let Some(metadata) = object["metadata"].as_object_mut() {
            metadata.remove("name");
            metadata.insert("generateName".into(), json!(prefix.0));
        }
        object.serialize(serializer)
    }
}

/// A valid `metadata.generateName`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamePrefix(String);

impl NamePrefix {
    /// Checks that names can begin with this text.
    pub fn new(text: &str) -> Result<Self, BadName> {
        let prefix: String = text.chars().take(MAX_PREFIX).collect();
        WorkloadName::new(format!("{prefix}{}", "x".repeat(SUFFIX)))?;
        Ok(Self(prefix))
    }

    /// Returns a prefix that resembles any text.
    pub fn resembling(text: &str) -> Self {
        let letters =
            text.chars().take(MAX_STEM).map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' });
        let prefix = Self::new(&format!("{}-", letters.collect::<String>().trim_matches('-')));
        prefix.unwrap_or_else(|_| Self("job-".into()))
    }

    /// Returns a name for a workload. `round` counts the names that were taken. A repeated
    /// submission has the same uid, and so leads to the same names.
    pub fn name(&self, uid: Uid, round: u32) -> WorkloadName {
        let hash = digest(&SHA256, &[&uid.0.to_be_bytes()[..], &round.to_be_bytes()].concat());
        let letters =
            hash.as_ref()[..SUFFIX].iter().map(|byte| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]));
        WorkloadName::new(self.0.chars().chain(letters).collect::<String>()).expect("the prefix was checked")
    }
}
