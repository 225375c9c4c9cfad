//! Where an attempt's objects are, as far as is known.

use protocol::control::LaunchOrder;
use protocol::workload::Framework;

use super::super::kinds::Kind;
use super::super::manifests::{RAY_TOKEN, token_secret};

/// Limits the search for an attempt's objects.
#[derive(Debug, Clone, Default)]
pub(in crate::runtime::kubernetes) struct ObjectScope {
    /// The objects' namespace. `None` if they may be in any.
    pub namespace: Option<String>,
    /// The attempt's framework. `None` if it is unknown.
    pub framework: Option<Framework>,
    /// The names of the Secrets that the attempt may have.
    pub secrets: Vec<String>,
    /// True if ConfigMaps or Services came with its manifest.
    pub has_companions: bool,
}

impl ObjectScope {
    /// Returns the scope of an order's objects.
    pub(in crate::runtime::kubernetes) fn of(order: &LaunchOrder) -> Self {
        let namespace = Some(order.key.namespace.to_string());
        let framework = order.spec.framework().ok();
        let of_ray = (framework == Some(Framework::Ray)).then_some(RAY_TOKEN);
        let secrets = (0..order.spec.tokens.len()).chain(of_ray);
        let secrets = secrets.map(|index| token_secret(&order.key, order.attempt, index)).collect();
        Self { namespace, framework, secrets, has_companions: !order.spec.objects.is_empty() }
    }

    /// Returns the kinds of the attempt's objects. Secrets are not among them: nobody may list
    /// those.
    pub(super) fn kinds(&self, uses_claims: bool) -> impl Iterator<Item = Kind> {
        let kinds: &[Kind] = match self.framework {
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
            None => &Kind::LISTED,
        };
        let of_claims: &[Kind] = if uses_claims && self.framework.is_some() { &Kind::OF_CLAIMS } else { &[] };
        kinds.iter().chain(of_claims).copied()
    }
}
