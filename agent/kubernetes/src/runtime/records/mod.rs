//! The record of an attempt, which an agent writes before it creates any object and deletes last.
//! An attempt with a record is therefore never launched again, and a later agent knows how it was
//! launched, resized and ended.
//!
//! [`store`] keeps the records in the API server, and [`encoding`] defines their stored form.

pub(super) mod encoding;
pub(super) mod found;
pub(super) mod launch_context;
mod record_map;
mod restored;
pub(super) mod size;
pub(super) mod store;

use agent_cluster::{Assignment, KnownAttempt, KnownLaunch, MemberAssignment, Outline};
use agent_runtime::Devices;
use agent_runtime::members::members;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::{AttemptId, CommandNumber};
use serde::Deserialize;

use self::launch_context::{GangDevices, GangNodes, Isolation, LaunchContext, SparkSubmitter};
use self::size::AttemptSize;
use super::objects::departed::DepartedPod;
use super::run_policy::ledger::JobLedger;
use super::run_policy::rules::{JobRules, Retrier};

/// The record of an attempt. Its JSON form, and that of the types in it, is only read: version
/// 0.1.0 wrote it.
#[derive(Debug, Clone, PartialEq, Deserialize, ::record::Record)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AttemptRecord {
    /// The attempt.
    pub attempt: AttemptId,
    /// The order as the attempt was launched. `None` if the attempt was stopped before its order
    /// came.
    pub order: Option<LaunchOrder>,
    /// The number of the launch command.
    #[serde(default)]
    pub number: CommandNumber,
    /// The devices that the agent assigned to the members. Later agents must not assign them to
    /// others.
    #[serde(default)]
    pub devices: Devices,
    /// The submitter of a Spark application.
    #[serde(default)]
    pub spark_by: SparkSubmitter,
    /// The key with which the attempt's guards authenticate. `None` if it has no guards.
    pub guard_key: Option<String>,
    /// Devices of groups that don't use the device plugin's whole GPUs.
    #[serde(default)]
    pub gang_devices: GangDevices,
    /// The current size, if it was changed since the launch.
    pub size: Option<AttemptSize>,
    /// The outcome. If there is one, the attempt's objects are to be deleted.
    pub outcome: Option<Outcome>,
    /// Pods that may still run although the attempt has no objects any more.
    #[serde(skip)]
    #[n(9, default)]
    pub departed: Vec<DepartedPod>,
    /// The progress of its Job.
    #[serde(skip)]
    #[n(30, default)]
    pub job: Option<Box<JobLedger>>,
    /// How other pods are kept out.
    #[serde(skip)]
    #[n(10, default)]
    pub isolation: Option<Isolation>,
    /// The nodes that the groups may use.
    #[serde(skip)]
    #[n(20, default)]
    pub gang_nodes: GangNodes,
    /// True if each pod gets its planned node. Not critical: release 0.2.0 lets gated pods wait and can do all else,
    /// and the gate still releases them if that release drops this field.
    #[serde(skip)]
    #[n(21, default)]
    pub follows_plan: bool,
    /// The name of the submitted object. Critical: release 0.2.0 would look for a generated name, and end the attempt.
    #[serde(skip)]
    #[n(22, default, critical)]
    pub object_name: Option<String>,
}

impl AttemptRecord {
    /// Creates the record of an attempt that is about to be launched.
    pub(crate) fn for_launch(launch: &Launch, context: &LaunchContext) -> Self {
        let Launch { number, order, devices } = launch;
        let LaunchContext { spark_by, gang_devices, gang_nodes, guard_key, isolation, follows_plan, object_name } =
            context.clone();
        Self {
            attempt: order.attempt,
            order: Some(order.clone()),
            number: *number,
            devices: devices.clone(),
            spark_by,
            guard_key,
            gang_devices,
            size: None,
            outcome: None,
            departed: vec![],
            job: None,
            isolation,
            gang_nodes,
            follows_plan,
            object_name,
        }
    }

    /// Creates the record of an attempt that ended without being launched.
    pub(crate) fn without_order(attempt: AttemptId, outcome: &Outcome) -> Self {
        let number = CommandNumber(0);
        let devices = Devices::default();
        let outcome = Some(outcome.clone());
        let LaunchContext { spark_by, gang_devices, gang_nodes, guard_key, isolation, follows_plan, object_name } =
            LaunchContext::default();
        let order = None;
        let size = None;
        let departed = vec![];
        Self {
            attempt,
            order,
            number,
            devices,
            spark_by,
            guard_key,
            gang_devices,
            size,
            outcome,
            departed,
            job: None,
            isolation,
            gang_nodes,
            follows_plan,
            object_name,
        }
    }

    /// Returns the context in which the attempt was launched.
    pub(crate) fn launch_context(&self) -> LaunchContext {
        LaunchContext {
            spark_by: self.spark_by,
            gang_devices: self.gang_devices.clone(),
            gang_nodes: self.gang_nodes.clone(),
            guard_key: self.guard_key.clone(),
            isolation: self.isolation.clone(),
            follows_plan: self.follows_plan,
            object_name: self.object_name.clone(),
        }
    }

    /// Returns the highest number of a command that the record includes.
    pub(crate) fn last_command(&self) -> CommandNumber {
        self.size.as_ref().map_or(self.number, |size| size.number.max(self.number))
    }

    /// Returns the order with the current members.
    pub(crate) fn current_order(&self) -> Option<LaunchOrder> {
        let order = self.order.as_ref()?;
        Some(self.size.as_ref().map_or_else(|| order.clone(), |size| size.applied_to(order)))
    }

    /// Returns how the attempt was launched and its current members, for the agent's capacity
    /// table.
    pub(crate) fn known(&self) -> KnownAttempt {
        let launch = self.order.as_ref().map(|order| {
            if let Some(size) = &self.size {
                let (assignment, sized) = size.known(order);
                let order = LaunchOrder { placement: assignment.placement(order), ..order.clone() };
                return KnownLaunch { number: self.number, order, assignment, sized: Some(sized), job: None };
            }
            let members = members(order, &self.devices).into_iter().map(|member| MemberAssignment {
                group: member.group,
                rank: member.index,
                node: member.node,
                devices: member.devices.iter().filter_map(|index| u16::try_from(*index).ok()).collect(),
            });
            let assignment = Assignment { members: members.collect() };
            // Other Jobs report only once the cause of their end is settled.
            let is_independent =
                || JobRules::for_order(order).is_some_and(|rules| rules.retrier == Retrier::Controller);
            let job = match &self.job {
                Some(ledger) if is_independent() => Some(ledger.interim_update()),
                _ => None,
            };
            KnownLaunch { number: self.number, order: order.clone(), assignment, sized: None, job }
        });
        KnownAttempt { attempt: self.attempt, launch, outline: Outline::default() }
    }
}

/// A launch command.
#[derive(Debug, Clone)]
pub(crate) struct Launch {
    /// The command's number.
    pub number: CommandNumber,
    /// The order.
    pub order: LaunchOrder,
    /// The devices that the agent assigned to the members.
    pub devices: Devices,
}

/// How an attempt ended.
#[derive(Debug, Clone, PartialEq, Deserialize, ::record::Record)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outcome {
    /// The final state, which is reported once all objects are gone.
    pub state: AttemptState,
    /// True if objects may still appear because a create request got no response.
    pub late: bool,
    /// True while members or nodes that have not reported yet may show another cause of a failure.
    #[serde(skip)]
    #[n(2, default)]
    pub is_provisional: bool,
    /// True if it was given up at the limit of a wait. Its other members then get their grace period.
    #[serde(skip)]
    #[n(3, default)]
    pub was_stuck: bool,
}
