//! Where an attempt's objects are, as far as is known.

use protocol::control::LaunchOrder;

use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::kinds;
use crate::runtime::layout::pod::tokens::{KIND_SECRET, token_secret};
use crate::runtime::objects::kind::Kind;

/// Limits the search for an attempt's objects.
#[derive(Debug, Clone, Default)]
pub(crate) struct ObjectScope {
    /// The objects' namespace. `None` if they may be in any.
    pub namespace: Option<String>,
    /// The kinds that its hook names. `None` if they are unknown.
    pub usual_kinds: Option<&'static [Kind]>,
    /// The names of the Secrets that the attempt may have.
    pub secrets: Vec<String>,
    /// The kind of its manifest, if a definition describes that.
    pub root: Option<Kind>,
    /// True if it has a ComputeDomain.
    pub has_compute_domain: bool,
}

impl ObjectScope {
    /// Returns the scope of an order's objects.
    pub(crate) fn for_order(order: &LaunchOrder) -> Self {
        let namespace = Some(order.key.namespace.to_string());
        let hook = kinds::hook_for(&order.spec);
        let usual_kinds = order.spec.framework().is_ok().then(|| hook.object_kinds(&order.spec));
        let kind_secret = hook.has_secret().then_some(KIND_SECRET);
        let secrets = (0..order.spec.tokens.len()).chain(kind_secret);
        let secrets = secrets.map(|index| token_secret(&order.key, order.attempt, index)).collect();
        let kind = order.spec.defined_kind();
        Self {
            namespace,
            usual_kinds,
            secrets,
            root: kind.map(|kind| Kind::named(&kind.names())),
            has_compute_domain: order.spec.has_compute_domain(),
        }
    }

    /// Returns the kinds of the attempt's objects. Secrets are not among them: nobody may list
    /// those.
    pub(crate) fn kinds(&self, context: &AttemptContext) -> Vec<Kind> {
        let Some(usual_kinds) = self.usual_kinds else { return context.shared.possible_kinds().into_iter().collect() };
        let mut kinds = Vec::from_iter(self.root.filter(|root| *root != Kind::Pod));
        kinds.extend(usual_kinds);
        if context.uses_claims() {
            kinds.extend(Kind::OF_CLAIMS);
        }
        if self.has_compute_domain {
            kinds.push(Kind::ComputeDomain);
        }
        kinds
    }
}
