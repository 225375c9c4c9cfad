//! The stored form of records: numbered fields (`docs/design/stored-data.md`) inside an outline
//! that every version can read. An agent that can't read a record leaves its attempt alone, and
//! still lets its guards continue with the help of the outline.

use agent_cluster::Outline;
use k8s_openapi::ByteString;
use protocol::codec::{CodecError, decode_record, encode_record};
use protocol::ids::{CommandNumber, WorkloadKey};
use protocol::resources::Span;

use super::AttemptRecord;

/// This agent's version.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A record in its stored form.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum StoredRecord {
    /// Numbered fields inside an outline.
    Outlined(ByteString),
    /// JSON, as version 0.1.0 wrote it.
    Json(String),
}

/// The part of a record that every later version reads. So no field is ever critical, and none
/// changes its meaning.
#[derive(Debug, Clone, PartialEq, Eq, ::record::Record)]
struct RecordOutline {
    /// The version that wrote the record.
    version: String,
    /// The workload, for people. `None` if the attempt was stopped before its order came.
    workload: Option<WorkloadKey>,
    /// The highest number of a command that the record includes.
    number: CommandNumber,
    /// The key with which the attempt's guards authenticate.
    guard_key: Option<String>,
    /// How long guards let the attempt continue without the agent.
    fence: Option<Span>,
    /// The encoded record.
    record: Vec<u8>,
}

// An order fits into the message that carried it, and a size names each of at most 100,000 members.
protocol::stored! {
    AttemptRecord: 16 * 1024 * 1024,
    RecordOutline: 17 * 1024 * 1024,
}

/// An attempt whose record this version can't read.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct UnreadableRecord {
    /// The version that can read the record, and why this one can't. It is reported as what the
    /// attempt waits for.
    pub waits_for: String,
    /// The workload, if it is known.
    pub workload: Option<WorkloadKey>,
    /// The part that is reported of the attempt.
    pub outline: Outline,
    /// The key with which the attempt's guards authenticate.
    pub guard_key: Option<String>,
}

impl UnreadableRecord {
    /// Describes a record that has no readable outline.
    pub(crate) fn without_outline(cause: &str) -> Self {
        let waits_for = format!("a newer agent: this one ({VERSION}) can't read its record, and lets it run ({cause})");
        Self { waits_for, workload: None, outline: Outline::default(), guard_key: None }
    }

    fn from_outline(outline: RecordOutline, cause: &CodecError) -> Self {
        let RecordOutline { version, workload, number, guard_key, fence, .. } = outline;
        let cause = match cause {
            CodecError::Newer { cause, .. } => cause.clone(),
            cause => cause.to_string(),
        };
        let waits_for = format!(
            "an agent of version {version} or later: this one ({VERSION}) can't read its record, and lets it run ({cause})"
        );
        Self { waits_for, workload, outline: Outline { number, fence }, guard_key }
    }
}

impl StoredRecord {
    /// Encodes a record.
    pub(crate) fn from_record(record: &AttemptRecord) -> Self {
        let outline = RecordOutline {
            version: VERSION.to_owned(),
            workload: record.order.as_ref().map(|order| order.key.clone()),
            number: record.last_command(),
            guard_key: record.guard_key.clone(),
            fence: record.order.as_ref().and_then(|order| order.spec.fence()),
            record: encode_record(record).expect("an order that came in a message fits into a record"),
        };
        Self::Outlined(ByteString(encode_record(&outline).expect("a record fits into its outline")))
    }

    /// Decodes the record.
    pub(crate) fn decode(&self) -> Result<AttemptRecord, UnreadableRecord> {
        let unreadable = |cause: String| UnreadableRecord::without_outline(&cause);
        match self {
            StoredRecord::Json(text) => serde_json::from_str(text).map_err(|cause| unreadable(cause.to_string())),
            StoredRecord::Outlined(ByteString(bytes)) => {
                let outline: RecordOutline = decode_record(bytes).map_err(|cause| unreadable(cause.to_string()))?;
                decode_record(&outline.record).map_err(|cause| UnreadableRecord::from_outline(outline, &cause))
            }
        }
    }

    /// Returns the length in bytes.
    pub(crate) fn len(&self) -> usize {
        match self {
            StoredRecord::Outlined(ByteString(bytes)) => bytes.len(),
            StoredRecord::Json(text) => text.len(),
        }
    }
}

/// Adds all types that are stored in Kubernetes to a schema.
pub fn describe(schema: &mut ::record::Schema) {
    schema.add::<RecordOutline>().add::<AttemptRecord>();
}
