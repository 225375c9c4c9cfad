//! The parameters that select the recent part of a log: its last lines, or those since a time.

use crate::errors::ApiError;
use crate::params::Params;

const NS_PER_S: u64 = 1_000_000_000;

/// The parameters `tailLines`, `sinceSeconds`, `sinceTime` and `timestamps`, as in Kubernetes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Window {
    pub tail: Option<u64>,
    pub(super) since_ns: Option<u64>,
    pub(super) timestamps: bool,
}

impl Window {
    pub fn of(params: &Params) -> Result<Self, ApiError> {
        let ago = params.parsed::<u64>("sinceSeconds")?;
        let ago = ago.map(|seconds| access::now().saturating_sub(seconds).saturating_mul(NS_PER_S));
        let at = params.parsed::<jiff::Timestamp>("sinceTime")?;
        let at = at.map(|at| u64::try_from(at.as_nanosecond().max(0)).unwrap_or(u64::MAX));
        Ok(Self { tail: params.parsed("tailLines")?, since_ns: ago.max(at), timestamps: params.switch("timestamps")? })
    }
}
