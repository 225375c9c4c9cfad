//! The interface between the steps of an attempt and the code of its kind.

use std::convert::Infallible;
use std::future::{pending, ready};

use futures_util::future::BoxFuture;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::workload::WorkloadSpec;

use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::judge::hook::JudgeHook;
use crate::runtime::layout::hook::LayoutHook;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::kind::Kind;
use crate::runtime::records::launch_context::LaunchContext;

/// A step that sends requests. The error is the state with which the attempt ends.
pub(crate) type HookStep<'a> = BoxFuture<'a, Result<(), AttemptState>>;

/// The code that does what the definition of a kind can't express. Every method has a default, so a hook has only what
/// is special about its kind. The pure methods are in [`LayoutHook`] and [`JudgeHook`].
pub(crate) trait Hook: LayoutHook + JudgeHook {
    /// Checks the cluster, and makes the choices that are recorded with the launch.
    fn prepare_launch<'a>(
        &self,
        _context: &'a AttemptContext,
        _order: &'a LaunchOrder,
        _launch: &'a mut LaunchContext,
    ) -> HookStep<'a> {
        Box::pin(ready(Ok(())))
    }

    /// Checks what the pods will need in their namespace, before any object is created.
    fn check_namespace<'a>(&self, _context: &'a AttemptContext, _order: &'a LaunchOrder) -> HookStep<'a> {
        Box::pin(ready(Ok(())))
    }

    /// Tells the operator each size that the coordinators order. Otherwise only the gate limits the number of pods.
    fn keep_size<'a>(&self, _context: &'a AttemptContext) -> BoxFuture<'a, Infallible> {
        Box::pin(pending())
    }

    /// Makes the changes of a new revision that the operator would not pass on.
    fn prepare_revision<'a>(&self, _context: &'a AttemptContext, _revision: &'a Manifests) -> HookStep<'a> {
        Box::pin(ready(Ok(())))
    }

    /// Returns true if the agent has to delete the pods of ended workers, once it has their logs.
    fn leaves_ended_workers(&self, _spec: &WorkloadSpec) -> bool {
        false
    }

    fn dashboard(&self, _spec: &WorkloadSpec, _launch: &LaunchContext) -> Option<Dashboard> {
        None
    }

    /// Returns the kinds to delete at the end, owners first, beside that of a definition. Kubernetes deletes what is
    /// between such an object and its pods.
    fn object_kinds(&self, _spec: &WorkloadSpec) -> &'static [Kind] {
        &[Kind::Pod, Kind::Service, Kind::ConfigMap, Kind::NetworkPolicy]
    }

    /// Returns true if [`LayoutHook::secret`] may return a Secret.
    fn has_secret(&self) -> bool {
        false
    }
}

/// The web page that one of an attempt's pods serves.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Dashboard {
    /// The group of that pod.
    pub group: &'static str,
    pub port: u16,
    /// The token that the page requires.
    pub token: Option<String>,
}
