//! Size limits of the types that can be sent. A type without one can't be.

use record::Record;

use crate::capacity::CapacityFrame;
use crate::code::{CodeAnswer, CodeRequest};
use crate::control::{AgentMessage, CoordinatorMessage, Opening, PageAnswer};
use crate::identity::CertificateNotice;
use crate::node::{NodeFrame, NodeOrder, NodeToken};
use crate::token::{TokenAnswer, TokenRequest};
use crate::workload::WorkloadSpec;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// A type that can be sent, with its size limit.
pub trait Limited: Record {
    /// The type's name, for errors.
    const NAME: &'static str;
    /// The largest size of a body, in bytes. It also limits the memory that the decoder allocates,
    /// whatever lengths the body claims.
    const LIMIT: usize;
}

/// Sets the limits of types: `limits! { Type: bytes, … }`.
#[macro_export]
macro_rules! limits {
    ($($type:ty: $limit:expr),* $(,)?) => {$(
        impl $crate::codec::Limited for $type {
            const NAME: &'static str = stringify!($type);
            const LIMIT: usize = $limit;
        }
    )*};
}

limits! {
    WorkloadSpec: MIB,
    NodeFrame: MIB,
    NodeOrder: KIB,
    NodeToken: 16 * KIB,
    CapacityFrame: 64 * MIB,
    AgentMessage: 64 * MIB,
    CoordinatorMessage: 4 * MIB,
    Opening: 128 * KIB,
    PageAnswer: 4 * KIB,
    CertificateNotice: MIB,
    CodeRequest: 3 * MIB,
    CodeAnswer: 3 * MIB,
    TokenRequest: KIB,
    TokenAnswer: 8 * KIB,
}
