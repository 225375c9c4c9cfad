//! Reads and writes the Lease object. Its times are only for people: candidates see by its version
//! that it was renewed, so every write has to change it.

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use protocol::ids::{Incarnation, Term};

use super::super::federation::{FEDERATION, FederationId};
use super::settings::LeaseTimes;

/// The annotation with the highest coordinator term that any leader saw.
const TERM: &str = "tidewater.dev/epoch";
const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "tidewater");

/// A version of the Lease.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ObservedLease {
    /// The object's `resourceVersion`, which changes with each write.
    pub version: String,
    /// `None` if the Lease was released.
    pub holder: Option<String>,
    /// How long candidates have to wait after a change, as its holder has written.
    pub duration_ms: u64,
    /// The whole object. A write keeps what others have added to it.
    object: Lease,
}

impl ObservedLease {
    /// Returns `None` if the object lacks a version or a uid.
    pub(super) fn new(object: Lease) -> Option<Self> {
        let version = object.metadata.resource_version.clone()?;
        let spec = object.spec.clone().unwrap_or_default();
        let holder = spec.holder_identity.filter(|holder| !holder.is_empty());
        let seconds = u64::try_from(spec.lease_duration_seconds.unwrap_or(0)).unwrap_or(0);
        let lease = Self { version, holder, duration_ms: seconds.saturating_mul(1000), object };
        lease.incarnation().map(|_| lease)
    }

    /// Returns the incarnation of the cluster's records. The Lease is deleted together with them,
    /// and then gets another uid.
    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        let uid = self.object.metadata.uid.as_deref()?;
        Some(Incarnation(uuid::Uuid::parse_str(uid).ok()?.as_u128()))
    }

    /// Returns the number of changes of its holder, which is different for each leader.
    pub(super) fn transitions(&self) -> u32 {
        let count = self.object.spec.as_ref().and_then(|spec| spec.lease_transitions).unwrap_or(0);
        u32::try_from(count).unwrap_or(0)
    }

    /// Returns the highest coordinator term that any leader saw.
    pub(super) fn term(&self) -> Term {
        let text = self.object.metadata.annotations.as_ref().and_then(|annotations| annotations.get(TERM));
        Term(text.and_then(|text| text.parse().ok()).unwrap_or(0))
    }

    /// Returns the federation whose agents share the Lease. `None` if only release 0.1.0 has written
    /// it.
    pub(super) fn federation(&self) -> Option<FederationId> {
        let text = self.object.metadata.annotations.as_ref()?.get(FEDERATION)?;
        Some(FederationId::from(&**text))
    }

    /// Returns when its holder acquired it, by the holder's clock.
    pub(super) fn acquired_at(&self) -> String {
        let time = self.object.spec.as_ref().and_then(|spec| spec.acquire_time.as_ref());
        time.map_or_else(|| "an unknown time".to_owned(), |time| format!("{:.0}", time.0))
    }
}

/// Writes the Lease for one replica.
pub(super) struct LeaseWriter<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
    pub identity: &'a str,
    pub federation: &'a FederationId,
    pub times: &'a LeaseTimes,
    /// Written unless the Lease has a higher one.
    pub term: Term,
    pub now: Timestamp,
}

impl LeaseWriter<'_> {
    /// Returns the Lease with this replica as its new holder. `current` is `None` if there is none
    /// yet.
    pub(super) fn acquire(&self, current: Option<&ObservedLease>) -> Lease {
        let transitions =
            current.map_or(0, |lease| i32::try_from(lease.transitions()).unwrap_or(i32::MAX).saturating_add(1));
        self.write(current, |spec, now| {
            spec.holder_identity = Some(self.identity.to_owned());
            spec.acquire_time = Some(now);
            spec.lease_transitions = Some(transitions);
        })
    }

    /// Returns the Lease as renewed by its holder.
    pub(super) fn renew(&self, current: &ObservedLease) -> Lease {
        self.write(Some(current), |_, _| {})
    }

    /// Returns the Lease without a holder: any candidate may acquire it at once.
    pub(super) fn release(&self, current: &ObservedLease) -> Lease {
        self.write(Some(current), |spec, now| {
            spec.holder_identity = None;
            spec.acquire_time = Some(now);
            spec.lease_duration_seconds = Some(1);
        })
    }

    fn write(&self, current: Option<&ObservedLease>, change: impl FnOnce(&mut LeaseSpec, MicroTime)) -> Lease {
        let mut object = current.map(|lease| lease.object.clone()).unwrap_or_default();
        object.metadata.managed_fields = None;
        object.metadata.namespace = Some(self.namespace.to_owned());
        object.metadata.name = Some(self.name.to_owned());
        let labels = object.metadata.labels.get_or_insert_default();
        labels.insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned());
        let term = self.term.max(current.map_or(Term(0), ObservedLease::term));
        let annotations = object.metadata.annotations.get_or_insert_default();
        annotations.insert(TERM.to_owned(), term.0.to_string());
        annotations.insert(FEDERATION.to_owned(), self.federation.to_string());
        let spec = object.spec.get_or_insert_default();
        // A write that changes nothing makes no new version, and the holder would count as dead. So
        // the time always grows, even after the clock was set back.
        let before = spec.renew_time.as_ref().and_then(|time| time.0.checked_add(SignedDuration::from_micros(1)).ok());
        let now = MicroTime(before.map_or(self.now, |before| before.max(self.now)));
        spec.renew_time = Some(now.clone());
        let seconds = self.times.duration.as_millis().div_ceil(1000);
        spec.lease_duration_seconds = Some(i32::try_from(seconds).unwrap_or(i32::MAX));
        change(spec, now);
        object
    }
}
