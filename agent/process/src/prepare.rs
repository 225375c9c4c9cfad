//! Creation of a guard's plan from an order: the steps that all frameworks share.

use std::path::PathBuf;

use agent_runtime::guard::plan::MEMBER;
use agent_runtime::guard::plan::Plan;
use agent_runtime::guard::record::GuardRecord;
use agent_runtime::members::{Member, members};
use protocol::workload::Features;

use crate::environment::BaseEnvironment;
use crate::prepare_error::PrepareError;
use crate::python::Progress;
use crate::users::{self, JobUsers, STATUS};
use crate::{AttemptOrder, Inner, blocking, frameworks};

/// The input for each framework's plan.
pub(super) struct Layout<'a> {
    /// The order.
    pub order: &'a AttemptOrder,
    /// The attempt's folder.
    pub record: &'a GuardRecord,
    /// The members of the gang in rank order.
    pub members: Vec<Member>,
    /// The environment that all processes share.
    pub base: BaseEnvironment,
    /// The working directory of the user's command.
    pub working_dir: PathBuf,
}

impl Layout<'_> {
    /// Returns the time that the attempt runs on without permission, in ms.
    pub(super) fn fence_ms(&self) -> Option<u64> {
        self.order.launch.spec.fence().map(|after| after.0)
    }

    /// Returns the log file of a process.
    pub(super) fn log(&self, name: &str) -> PathBuf {
        self.record.path("logs").join(format!("{name}.log"))
    }
}

/// Installs the dependencies of the attempt and creates its plan.
pub(super) async fn plan(
    inner: &Inner,
    record: &GuardRecord,
    order: &AttemptOrder,
    progress: Progress,
) -> Result<Plan, PrepareError> {
    let framework = order.launch.spec.framework()?;
    if let Some(secret) = order.launch.spec.secrets.first() {
        return Err(PrepareError::Secret { secret: secret.name.to_string(), cluster: inner.config.cluster.clone() });
    }
    // The coordinators place no such workload here, unless this cluster's agent was another until a moment ago.
    if let Some(feature) = order.launch.spec.features().first_missing_in(Features::OF_PROCESSES) {
        return Err(PrepareError::Unsupported { feature, cluster: inner.config.cluster.clone() });
    }
    let code = order.launch.spec.code.as_ref().map(|_| super::code::directory(record));
    let working_dir = super::code::working_dir(record, &order.launch.spec);
    let layout = Layout {
        order,
        record,
        members: members(&order.launch, &order.devices),
        base: BaseEnvironment::of(&order.launch, &inner.config, record),
        working_dir,
    };
    super::private_dir(&record.path(STATUS))
        .map_err(|cause| PrepareError::io(format!("can't create its folder {STATUS}"), cause))?;
    let mut plan = frameworks::plan(framework, inner, &layout, progress).await?;
    plan.scratch.extend(code);
    if order.launch.spec.setup.is_some() {
        plan.scratch.push(super::setup::packages(record));
        for member in plan.processes.iter_mut().filter(|process| process.env.contains_key(MEMBER)) {
            super::setup::add(member, &order.launch.spec, record);
        }
    }
    if inner.config.users == JobUsers::Own {
        let user = users::new_user();
        plan.user = Some(user);
        let (record, given) = (record.clone(), plan.clone());
        blocking(move || users::hand_over(&record, &given, user)).await?;
    }
    Ok(plan)
}

/// Creates a folder with a short path for this attempt. Ray's sockets are several levels below it,
/// and the length of their paths is limited.
pub(crate) async fn scratch(inner: &Inner, order: &AttemptOrder) -> Result<PathBuf, PrepareError> {
    let (parent, mode) = (inner.config.runtime_dir.clone(), inner.config.users.mode_of_parents());
    let attempt = order.launch.attempt;
    let dir = parent.join(format!("{:012x}-{}", attempt.workload.0 & 0xffff_ffff_ffff, attempt.number));
    let made = dir.clone();
    blocking(move || {
        super::private_dir(&parent)?;
        own(&parent, mode)?;
        super::private_dir(&made)
    })
    .await
    .map_err(|e| PrepareError::io(format!("can't create the folder {}", dir.display()), e))?;
    Ok(dir)
}

/// Checks that the folder belongs to this user, and sets its permissions. Its path is predictable, so someone else may have
/// created it first.
fn own(dir: &std::path::Path, mode: u32) -> std::io::Result<()> {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    let meta = std::fs::symlink_metadata(dir)?;
    if !meta.is_dir() || meta.uid() != rustix::process::getuid().as_raw() {
        return Err(std::io::Error::other("it is not a folder of this user; remove it"));
    }
    if meta.permissions().mode() & 0o777 != mode {
        std::fs::set_permissions(dir, std::fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}
