//! Dry runs (`dryRun=All`), and deletions with the preconditions of Kubernetes' `DeleteOptions`.
//! Options that can't be honoured are rejected, because clients rely on them.

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use engine::commands::{Command, DeletionTarget, Outcome};
use protocol::api::{Metadata, WorkloadObject};
use protocol::ids::{LogIndex, Uid};
use serde::Deserialize;

use crate::Api;
use crate::body::RequestBody;
use crate::errors::ApiError;
use crate::objects::WorkloadCopy;
use crate::params::Params;
use coordinator::handle::{Consistency, View};

/// Whether a request is a dry run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DryRun(bool);

impl DryRun {
    /// Parses the values of `dryRun`.
    pub(crate) fn read<'a>(values: impl IntoIterator<Item = &'a str>) -> Result<Self, ApiError> {
        let mut dry_run = DryRun(false);
        for value in values {
            if value != "All" {
                return Err(ApiError::Malformed(format!("dryRun is {value:?}: write All, or leave it out")));
            }
            dry_run = DryRun(true);
        }
        Ok(dry_run)
    }

    /// Returns true for a dry run.
    pub fn is_on(self) -> bool {
        self.0
    }

    /// Refuses a dry run of something that can't be simulated.
    pub(crate) fn refuse_for(self, what: &str) -> Result<(), ApiError> {
        match self.is_on() {
            true => Err(ApiError::Malformed(format!("dryRun: it is not supported for {what}: leave it out"))),
            false => Ok(()),
        }
    }

    /// Returns a cache for the request. A dry run gets an empty one, because its state never
    /// becomes real.
    pub fn cache<T: Clone + Default>(self, cache: &T) -> T {
        if self.0 { T::default() } else { cache.clone() }
    }

    /// Removes the version of an object that was not really changed.
    pub fn strip_version(self, metadata: &mut Metadata) {
        if self.0 {
            metadata.resource_version = None;
        }
    }

    /// Returns a workload as the result of the request.
    pub(crate) fn show(self, copy: &WorkloadCopy) -> WorkloadObject {
        let mut object = copy.object();
        self.strip_version(&mut object.metadata);
        object
    }

    /// Adds to a message that nothing was changed, if that is so.
    pub fn annotate(self, done: String) -> String {
        if self.0 { format!("{done} (dry run: nothing was changed)") } else { done }
    }

    /// Applies a command to a copy of the state, with all checks, and calls `look` with the result.
    ///
    /// # Errors
    /// The command would be rejected.
    pub async fn apply<T: Send + 'static>(
        api: &Api,
        command: Command,
        look: impl FnOnce(&Outcome, &View<'_>) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let tried = api.read_aside(Consistency::Linearizable, move |view| {
            let mut state = view.state.clone();
            let applied = state.apply(LogIndex(state.applied.0 + 1), &command, view.now);
            applied.outcome.map(|outcome| look(&outcome, &View { state: &state, ..*view }))
        });
        Ok(tried.await??)
    }
}

impl FromRequestParts<Api> for DryRun {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &Api) -> Result<Self, ApiError> {
        if parts.uri.query().is_none() {
            return Ok(DryRun(false));
        }
        DryRun::read(Params::of(&parts.uri)?.given("dryRun"))
    }
}

/// The options of a deletion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Deletion {
    /// Whether this is a dry run.
    pub dry_run: DryRun,
    pub(crate) uid: Option<Uid>,
    pub(crate) version: Option<LogIndex>,
}

impl Deletion {
    /// Returns the command for a deletion with preconditions, or `any` if there are none.
    ///
    /// # Errors
    /// [`ApiError::Malformed`] if a uid is given for a kind without uids.
    pub fn command(self, mut object: DeletionTarget, any: Command) -> Result<Command, ApiError> {
        match &mut object {
            DeletionTarget::Workload { uid, .. } => *uid = self.uid,
            _ if self.uid.is_none() => {}
            _ => {
                let text = "preconditions.uid: only workloads have uids: write preconditions.resourceVersion";
                return Err(ApiError::Malformed(text.into()));
            }
        }
        let exact = self.uid.is_some() || self.version.is_some();
        Ok(if exact { Command::DeleteExactly { what: object, version: self.version } } else { any })
    }

    /// Returns whether this is a dry run, for deletions that support no preconditions.
    ///
    /// # Errors
    /// [`ApiError::Malformed`] if there are preconditions.
    pub fn without_preconditions(self) -> Result<DryRun, ApiError> {
        if self.uid.is_some() || self.version.is_some() {
            return Err(ApiError::Malformed(
                "preconditions: they are not supported when a cluster is removed: leave them out".into(),
            ));
        }
        Ok(self.dry_run)
    }
}

/// `DeleteOptions` of Kubernetes.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct DeleteOptions {
    /// Clients send different versions, and all are accepted.
    #[serde(rename = "apiVersion")]
    _api_version: Option<String>,
    kind: Option<String>,
    dry_run: Vec<String>,
    grace_period_seconds: Option<i64>,
    orphan_dependents: Option<bool>,
    preconditions: Option<Preconditions>,
    propagation_policy: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Preconditions {
    uid: Option<Uid>,
    resource_version: Option<String>,
}

impl DeleteOptions {
    fn check(&self) -> Result<(), ApiError> {
        let no = |why: &str| Err(ApiError::Malformed(why.into()));
        if self.kind.as_ref().is_some_and(|kind| kind != "DeleteOptions") {
            return no("kind: the body of a deletion must be DeleteOptions");
        }
        if self.grace_period_seconds.is_some() {
            return no("gracePeriodSeconds: the grace period of attempts can't be chosen: leave it out");
        }
        if self.orphan_dependents == Some(true) || self.propagation_policy.as_deref() == Some("Orphan") {
            return no(
                "propagationPolicy: dependents are always deleted with their object: write Background, or leave it out",
            );
        }
        Ok(())
    }
}

impl FromRequest<Api> for Deletion {
    type Rejection = ApiError;

    async fn from_request(request: Request, api: &Api) -> Result<Self, ApiError> {
        let query = Params::of(request.uri())?;
        let query_options = DeleteOptions {
            grace_period_seconds: query.parsed("gracePeriodSeconds")?,
            orphan_dependents: Some(query.switch("orphanDependents")?),
            propagation_policy: query.text("propagationPolicy").map(str::to_owned),
            ..DeleteOptions::default()
        };
        query_options.check()?;
        let Ok(sent) = RequestBody::from_request(request, api).await;
        let options: DeleteOptions = sent.parse_or_default()?;
        options.check()?;
        let Preconditions { uid, resource_version } = options.preconditions.unwrap_or_default();
        let version = resource_version.map(|text| {
            let bad = |_| ApiError::Malformed(format!("preconditions.resourceVersion: {text:?} is not a version"));
            text.parse().map(LogIndex).map_err(bad)
        });
        let dry_run = DryRun::read(options.dry_run.iter().map(String::as_str).chain(query.given("dryRun")))?;
        Ok(Self { dry_run, uid, version: version.transpose()? })
    }
}
