#![allow(clippy::unwrap_used)]

use std::path::PathBuf;

use coordinator::identity::ca::Ca;
use protocol::identity::Identity;
use protocol::ids::ReplicaId;
use protocol::quic::{Credentials, federation_of};

use super::*;

const PLANNED: [Step; 3] = [Step::Trust, Step::Reissue, Step::Finish];
/// The files of a replica's identity, in the order in which they are written.
const FILES: [&str; 5] = ["ca.pem", "issuer.key", "issuer.pem", "key.pem", "cert.pem"];

/// A CA with one replica.
struct Authority {
    dir: tempfile::TempDir,
    replica: PathBuf,
}

impl Authority {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let replica = Ca::open(dir.path()).unwrap().issue(&Identity::Replica(ReplicaId(1))).unwrap();
        Self { dir, replica }
    }

    fn take(&self, step: Step) {
        rotate(self.dir.path(), Holders::Machines, step).unwrap();
        Ca::open(self.dir.path()).unwrap().update_all().unwrap();
    }

    fn files(&self) -> [String; 5] {
        FILES.map(|name| fs::read_to_string(self.replica.join(name)).unwrap())
    }

    fn connects_to(&self, [cas, .., certificate]: &[String; 5]) -> bool {
        can_connect(&self.replica, cas, certificate).unwrap()
    }

    fn federation(&self) -> String {
        federation_of(&Credentials::load(&self.replica).unwrap().ca).unwrap()
    }

    fn assert_replaced(&self, old: &[String; 5]) {
        let new = self.files();
        assert!(new.iter().zip(old).all(|(new, old)| new != old));
        assert!(self.connects_to(&new) && !self.connects_to(old));
        assert_eq!(Credentials::load(&self.replica).unwrap().cas().len(), 1);
        assert!(knows(self.dir.path(), &old[0]).unwrap());
    }
}

#[test]
fn steps_survive_a_crash_after_every_change() {
    let unfinished = [Step::Trust, Step::Reissue, Step::Now];
    for steps in [&PLANNED[..], &[Step::Now], &[Step::Trust, Step::Now], &unfinished] {
        let ca = Authority::new();
        let federation = ca.federation();
        for done in 0..=8 {
            let old = ca.files();
            for step in steps {
                let before = ca.files();
                let changes = plan(ca.dir.path(), Holders::Machines, *step).unwrap();
                changes.iter().take(done).for_each(|change| change.apply(ca.dir.path()).unwrap());
                assert!(Ca::open(ca.dir.path()).is_ok());
                ca.take(*step);
                assert_eq!(ca.connects_to(&before), *step != Step::Now, "{step:?} after {done} changes");
                assert_eq!(ca.federation(), federation);
            }
            ca.assert_replaced(&old);
        }
    }
}

#[test]
fn partly_reissued_identity_is_completed() {
    let ca = Authority::new();
    for written in 0..FILES.len() {
        let old = ca.files();
        ca.take(Step::Now);
        FILES.iter().zip(&old).skip(written).for_each(|(name, text)| fs::write(ca.replica.join(name), text).unwrap());
        ca.take(Step::Finish);
        ca.assert_replaced(&old);
    }
}

#[test]
fn wrong_step_names_the_right_one() {
    let ca = Authority::new();
    let refusal = |holders, step| rotate(ca.dir.path(), holders, step).unwrap_err().to_string();
    assert!(rotate(&ca.replica, Holders::Machines, Step::Now).unwrap_err().to_string().contains("the parent"));
    assert!(refusal(Holders::Users, Step::Now).contains("tidewater identity"));
    assert!(refusal(Holders::Machines, Step::Reissue).contains("--rotate trust"));
    assert!(refusal(Holders::Machines, Step::Finish).contains("--rotate trust"));
    ca.take(Step::Trust);
    assert!(refusal(Holders::Machines, Step::Finish).contains("--rotate reissue"));
    ca.take(Step::Reissue);
    assert!(refusal(Holders::Machines, Step::Trust).contains("repeat --rotate reissue"));
    ca.take(Step::Finish);
    let old = ca.files();
    fs::remove_file(ca.dir.path().join(KEY)).unwrap();
    assert!(refusal(Holders::Machines, Step::Trust).contains("--rotate now"));
    ca.take(Step::Now);
    ca.assert_replaced(&old);
}

#[test]
fn outdated_copy_does_not_know_the_new_ca() {
    let ca = Authority::new();
    let copy = tempfile::tempdir().unwrap();
    fs::copy(ca.dir.path().join(TRUSTED), copy.path().join(TRUSTED)).unwrap();
    for step in PLANNED {
        ca.take(step);
        assert!(!knows(copy.path(), &ca.files()[0]).unwrap());
    }
}

#[test]
fn late_renewal_keeps_the_reissued_certificate() {
    let ca = Authority::new();
    let old = ca.files();
    let running = Credentials::load(&ca.replica).unwrap();
    ca.take(Step::Now);
    running.save(&old[4]).unwrap();
    ca.assert_replaced(&old);
}

#[test]
fn unrelated_ca_in_the_file_is_not_trusted() {
    let ca = Authority::new();
    fs::write(ca.replica.join(TRUSTED), joined(&ca.files()[0], &Authority::new().files()[0])).unwrap();
    assert_eq!(Credentials::load(&ca.replica).unwrap().cas().len(), 1);
}
