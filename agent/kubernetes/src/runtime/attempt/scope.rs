//! Where an attempt's objects are, as far as is known.

use protocol::control::LaunchOrder;
use protocol::kinds::Hook;
use protocol::workload::Framework;

use super::super::kinds::Kind;
use super::super::manifests::{RAY_TOKEN, token_secret};
use super::context::AttemptContext;

/// Limits the search for an attempt's objects.
#[derive(Debug, Clone, Default)]
pub(in crate::runtime) struct ObjectScope {
    /// The objects' namespace. `None` if they may be in any.
    pub namespace: Option<String>,
    /// The attempt's framework. `None` if it is unknown.
    pub framework: Option<Framework>,
    /// The names of the Secrets that the attempt may have.
    pub secrets: Vec<String>,
    /// True if ConfigMaps or Services came with its manifest.
    pub has_companions: bool,
    /// The kind of its manifest, if a definition describes that.
    pub root: Option<Kind>,
    /// True if it has a training runtime.
    pub has_runtime: bool,
    /// True if it has a ComputeDomain.
    pub has_compute_domain: bool,
}

impl ObjectScope {
    /// Returns the scope of an order's objects.
    pub(in crate::runtime) fn of(order: &LaunchOrder) -> Self {
        let namespace = Some(order.key.namespace.to_string());
        let framework = order.spec.framework().ok();
        let of_ray = (framework == Some(Framework::Ray)).then_some(RAY_TOKEN);
        let secrets = (0..order.spec.tokens.len()).chain(of_ray);
        let secrets = secrets.map(|index| token_secret(&order.key, order.attempt, index)).collect();
        let kind = order.spec.defined_kind();
        Self {
            namespace,
            framework,
            secrets,
            has_companions: !order.spec.objects.is_empty(),
            root: kind.map(|kind| Kind::named(&kind.names())),
            has_runtime: kind.is_some_and(|kind| kind.hook == Some(Hook::TrainJob)),
            has_compute_domain: order.spec.has_compute_domain(),
        }
    }

    /// Returns the kinds of the attempt's objects. Secrets are not among them: nobody may list
    /// those.
    pub(super) fn kinds(&self, context: &AttemptContext) -> Vec<Kind> {
        let kinds: &[Kind] = match self.framework {
            // Kubernetes deletes what is between the object and its pods.
            Some(_) if self.root.is_some() => &[Kind::Pod, Kind::Service, Kind::ConfigMap, Kind::NetworkPolicy],
            Some(Framework::Batch) if self.has_companions => &[Kind::Job, Kind::Pod, Kind::Service, Kind::ConfigMap],
            Some(Framework::Batch) => &[Kind::Job, Kind::Pod, Kind::Service],
            Some(Framework::Ray) => &[
                Kind::RayJob,
                Kind::RayCluster,
                Kind::Job,
                Kind::Pod,
                Kind::Service,
                Kind::ConfigMap,
                Kind::NetworkPolicy,
            ],
            Some(Framework::Spark) => {
                &[Kind::SparkApplication, Kind::Pod, Kind::Service, Kind::ConfigMap, Kind::NetworkPolicy]
            }
            None => return context.shared.possible_kinds().into_iter().collect(),
        };
        let of_claims: &[Kind] = if context.uses_claims() { &Kind::OF_CLAIMS } else { &[] };
        let own = self
            .root
            .filter(|root| *root != Kind::Pod)
            .into_iter()
            .chain(self.has_runtime.then_some(Kind::TrainingRuntime));
        let domain = self.has_compute_domain.then_some(Kind::ComputeDomain);
        own.chain(kinds.iter().chain(of_claims).copied()).chain(domain).collect()
    }
}
