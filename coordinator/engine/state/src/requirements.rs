//! Requirements of a workload on a cluster, apart from capacity: its specification, and the data
//! that it reads.
//!
//! Clusters without a copy of required data are infeasible. Other data decides between clusters by
//! how much would have to be read from elsewhere, in coarse steps. A finer measure would let a few
//! GiB outweigh region, model and waste, which come after it. Less than 16 GiB counts as nothing:
//! it is read in 14 s at 10 Gbit/s, about the time that a framework takes to start. Each step above
//! that is four times as much as the one before.

use protocol::control::ClusterInfo;
use protocol::data::DataSpec;
use protocol::ids::{ClusterName, DataName};
use protocol::resources::DataSize;
use protocol::sku::Sku;
use protocol::workload::{COMPUTE_DOMAIN_API, Framework, GroupNeed, WorkloadSpec};

use crate::state::reasons::{Copies, Obstacle, WaitCause};
use crate::state::{State, Workload};

/// How many clusters and how many regions with copies an obstacle names.
const MAX_NAMED: usize = 8;

/// The requirements of a workload on a cluster.
#[derive(Debug, Clone)]
pub struct Requirements<'a> {
    /// The specification of the workload.
    pub spec: &'a WorkloadSpec,
    /// `None` before its submission.
    pub workload: Option<&'a Workload>,
    inputs: Vec<DataInput<'a>>,
    /// The cluster to whose volume claims it has written.
    home: Option<&'a ClusterName>,
}

/// Data that a workload reads and whose location is known.
#[derive(Debug, Clone)]
struct DataInput<'a> {
    name: &'a DataName,
    data: &'a DataSpec,
    is_required: bool,
}

impl<'a> Requirements<'a> {
    /// Collects the requirements of a workload. Unknown data that is not required is read from
    /// wherever it is.
    ///
    /// # Errors
    /// The workload has to wait until required data is known, or until tokens are issued.
    pub fn of(state: &'a State, spec: &'a WorkloadSpec) -> Result<Self, WaitCause> {
        if !spec.tokens.is_empty() && !state.token_keys.are_issued(state.now) {
            return Err(WaitCause::NoTokens);
        }
        let (mut inputs, mut unknown) = (vec![], vec![]);
        for need in &spec.data {
            match state.data.find(&need.data) {
                Some((name, data)) => inputs.push(DataInput { name, data: &data.spec, is_required: need.require }),
                None if need.require => unknown.push(need.data.clone()),
                None => {}
            }
        }
        if unknown.is_empty() {
            Ok(Self { spec, workload: None, inputs, home: None })
        } else {
            Err(WaitCause::UnknownData { data: unknown })
        }
    }

    /// Collects the requirements of a workload that may have run before.
    ///
    /// # Errors
    /// As for [`Self::of`].
    pub fn of_workload(state: &'a State, workload: &'a Workload) -> Result<Self, WaitCause> {
        Ok(Self { workload: Some(workload), home: workload.home(), ..Self::of(state, &workload.spec)? })
    }

    /// Returns requirements without data, for cases in which it decides nothing.
    pub fn without_data(spec: &'a WorkloadSpec) -> Self {
        Self { spec, workload: None, inputs: vec![], home: None }
    }

    /// Returns an obstacle if a cluster lacks the files that the workload wrote, or a copy of required data.
    pub(crate) fn missing_data(&self, cluster: &ClusterInfo) -> Option<Obstacle> {
        if let Some(home) = self.home.filter(|home| **home != cluster.name) {
            return Some(Obstacle::ClaimElsewhere { cluster: home.clone() });
        }
        let is_missing =
            |input: &&DataInput<'_>| input.is_required && !input.data.is_in(&cluster.name, &cluster.region);
        let missing = self.inputs.iter().find(is_missing)?;
        let (clusters, regions) = (&missing.data.clusters, &missing.data.regions);
        let more = clusters.len().saturating_sub(MAX_NAMED) + regions.len().saturating_sub(MAX_NAMED);
        let copies = Copies {
            clusters: clusters.iter().take(MAX_NAMED).cloned().collect(),
            regions: regions.iter().take(MAX_NAMED).cloned().collect(),
            more: u32::try_from(more).unwrap_or(u32::MAX),
        };
        Some(Obstacle::NoCopy { data: missing.name.clone(), size: missing.data.size, copies })
    }

    /// Returns whether the workload reads any data whose location is known.
    pub fn reads_data(&self) -> bool {
        !self.inputs.is_empty()
    }

    /// Returns how much data would have to be read from elsewhere in a cluster.
    pub fn remote_data(&self, cluster: &ClusterInfo) -> DataSize {
        let remote = self.inputs.iter().filter(|input| !input.data.is_in(&cluster.name, &cluster.region));
        DataSize(remote.map(|input| input.data.size.0).fold(0, u64::saturating_add))
    }
}

/// Returns the first requirement that a cluster does not meet, whatever its nodes are.
pub fn unmet_requirement(
    info: &ClusterInfo,
    requirements: &Requirements<'_>,
    framework: Framework,
) -> Option<Obstacle> {
    let spec = requirements.spec;
    let (clusters, regions) = (&spec.placement.clusters, &spec.placement.regions);
    if !clusters.allow(&info.name) {
        let required = if clusters.avoid.contains(&info.name) { vec![] } else { clusters.require.clone() };
        return Some(Obstacle::WrongCluster { required });
    }
    if !regions.allow(Some(&info.region)) {
        return Some(Obstacle::WrongRegion { region: info.region.clone(), required: regions.require.clone() });
    }
    if !info.frameworks.contains(&framework) {
        return Some(Obstacle::NoRuntime { framework });
    }
    if spec.fence().is_some() && !info.fences {
        return Some(Obstacle::NoFence);
    }
    if !spec.secrets.is_empty() && !info.secrets {
        return Some(Obstacle::NoSecrets);
    }
    if let Some(kind) = spec.defined_kind().filter(|kind| !info.kinds.contains(&kind.resource())) {
        let wanted = format!("{} ({})", kind.kind, kind.api_version);
        return Some(Obstacle::NoKind { wanted, operator: kind.operator.clone() });
    }
    if spec.has_compute_domain() && !info.kinds.contains(&format!("{COMPUTE_DOMAIN_API}/computedomains")) {
        let wanted = format!("ComputeDomain ({COMPUTE_DOMAIN_API})");
        return Some(Obstacle::NoKind { wanted, operator: "NVIDIA's DRA driver".into() });
    }
    if spec.needs_operator() && !info.manifests.contains(&framework) {
        return Some(Obstacle::NoManifests { framework });
    }
    if let Some(feature) = spec.features().first_missing_in(info.features) {
        return Some(Obstacle::NoFeature { feature });
    }
    requirements.missing_data(info)
}

impl State {
    /// Returns true if only workloads that name this GPU model may use it.
    pub fn is_named_only(&self, model: &Sku) -> bool {
        self.clusters.values().any(|cluster| cluster.info.named_only.contains(model))
    }

    /// Returns true if a group may use a GPU model.
    pub fn accepts(&self, need: &GroupNeed, model: &Sku) -> bool {
        need.accepts(model) && !(need.skus.is_empty() && self.is_named_only(model))
    }

    /// Returns whether a cluster has all data that a workload requires, and the files that it wrote.
    pub fn has_data(&self, workload: &Workload, cluster: &ClusterName) -> bool {
        let has_all = |info: &ClusterInfo| {
            Requirements::of_workload(self, workload)
                .is_ok_and(|requirements| requirements.missing_data(info).is_none())
        };
        (workload.spec.data.is_empty() && workload.home().is_none())
            || self.clusters.get(cluster).is_some_and(|cluster| has_all(&cluster.info))
    }
}
