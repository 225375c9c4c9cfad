//! Intake of scheduling facts. The planner only sees complete batches, and only together with the capacity of the
//! same session.

use std::sync::Arc;

use engine::facts::ClusterFacts;
use protocol::capacity::MAX_NODES;
use protocol::kubernetes::{BadFacts, FactsFrame, Interner, MAX_OBJECTS};

use super::intake::malformed;
use super::{IntakeError, Stream};

/// The facts of a cluster's latest session that has sent any.
#[derive(Debug, Default)]
pub(super) struct FactsIntake {
    session: Option<u64>,
    /// Includes the batch that is still arriving.
    staged: ClusterFacts,
    /// True if that batch has changed anything.
    is_changed: bool,
    /// The facts as of the last complete batch.
    complete: Option<Arc<ClusterFacts>>,
    interner: Interner,
}

impl FactsIntake {
    /// Returns the facts for a snapshot of this session. An agent that has facts sends them first.
    pub fn for_snapshot(&self, session: u64) -> Result<Option<Arc<ClusterFacts>>, IntakeError> {
        if self.session != Some(session) {
            return Ok(None);
        }
        self.complete.clone().map(Some).ok_or_else(|| malformed("a snapshot precedes the end of the scheduling facts"))
    }

    /// `in_use` are the facts that the planner has.
    fn take(&mut self, session: u64, frame: FactsFrame, in_use: Option<&Arc<ClusterFacts>>) -> Result<(), BadFacts> {
        if self.session != Some(session) {
            let interner = std::mem::take(&mut self.interner);
            *self = Self { session: Some(session), is_changed: true, interner, ..Self::default() };
        }
        let is_last = frame.is_last;
        for change in frame.unpack(&mut self.interner)? {
            self.is_changed |= self.staged.apply(change);
        }
        let staged = &self.staged;
        if staged.nodes().len() > MAX_NODES || staged.objects.len().max(staged.namespaces.len()) > MAX_OBJECTS {
            return Err(BadFacts::TooLarge("the number of nodes, objects or namespaces"));
        }
        if is_last && std::mem::take(&mut self.is_changed) {
            // The planner's caches survive a reconnect if the new session has the same facts.
            let equal = in_use.filter(|facts| self.complete.is_none() && ***facts == *staged);
            let complete = equal.cloned().unwrap_or_else(|| Arc::new(staged.clone()));
            self.staged = ClusterFacts::clone(&complete);
            self.complete = Some(complete);
        }
        Ok(())
    }
}

impl Stream {
    pub fn intake_facts(&mut self, session: u64, frame: FactsFrame) -> Result<(), IntakeError> {
        self.check_session(session)?;
        if let Err(error) = self.incoming_facts.take(session, frame, self.facts.as_ref()) {
            // Frames that are already queued must not complete a batch with a gap.
            self.session = session;
            self.open = false;
            return Err(malformed(format!("scheduling facts: {error}")));
        }
        if session == self.session && self.sequence.is_some() {
            self.facts.clone_from(&self.incoming_facts.complete);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use protocol::capacity::CapacityFrame;
    use protocol::ids::{ClusterName, MonotonicMs};
    use protocol::kubernetes::{FactChange, ForeignPod, MAX_FOREIGN_PODS, NodeFacts};
    use protocol::kubernetes::{ObjectFacts, ObjectKey, ObjectKind, ObjectUse};
    use serde_json::json;

    use super::super::Fleet;
    use super::super::tests::snapshot;
    use super::*;

    fn cluster() -> ClusterName {
        "here".parse().unwrap()
    }

    fn node(name: &str, rack: &str, pods: Vec<Arc<ForeignPod>>) -> FactChange {
        let labels = [("os", "linux"), ("rack", rack)].into_iter().collect();
        FactChange::Node(name.parse().unwrap(), Some(Arc::new(NodeFacts { labels, pods, ..NodeFacts::default() })))
    }

    fn last(change: FactChange) -> FactsFrame {
        FactsFrame::pack(&mut [change].into())
    }

    fn partial(change: FactChange) -> FactsFrame {
        let mut frame = last(change);
        frame.is_last = false;
        frame
    }

    fn send_snapshot(fleet: &mut Fleet, session: u64, sequence: u64) -> Result<(), IntakeError> {
        fleet.intake(&cluster(), session, CapacityFrame::Snapshot(snapshot(sequence, &[8, 8])), MonotonicMs(0))
    }

    fn planned(fleet: &mut Fleet) -> Option<Arc<ClusterFacts>> {
        fleet.capacity(MonotonicMs(0)).clusters[&cluster()].nodes.facts.clone()
    }

    fn fleet() -> Fleet {
        let mut fleet = Fleet::default();
        fleet.intake_facts(&cluster(), 1, last(node("n0", "a", vec![]))).unwrap();
        send_snapshot(&mut fleet, 1, 1).unwrap();
        fleet
    }

    #[test]
    fn planner_sees_only_complete_batches() {
        let mut fleet = fleet();
        let before = planned(&mut fleet);
        fleet.intake_facts(&cluster(), 1, partial(node("n0", "b", vec![Arc::default()]))).unwrap();
        assert_eq!(planned(&mut fleet), before);
        fleet.intake_facts(&cluster(), 1, last(node("n1", "b", vec![Arc::default()]))).unwrap();
        let nodes: Vec<_> = planned(&mut fleet).unwrap().nodes().values().cloned().collect();
        assert!(Arc::ptr_eq(&nodes[0].pods[0], &nodes[1].pods[0]));
        assert!(nodes[0].labels.iter().zip(nodes[1].labels.iter()).all(|(one, other)| Arc::ptr_eq(one, other)));
        fleet.intake_facts(&cluster(), 1, last(FactChange::Node("n0".parse().unwrap(), None))).unwrap();
        assert_eq!(planned(&mut fleet).unwrap().nodes().len(), 1);
    }

    #[test]
    fn unchanged_facts_keep_their_identity() {
        let mut fleet = fleet();
        let before = planned(&mut fleet).unwrap();
        for session in [1, 2] {
            fleet.intake_facts(&cluster(), session, last(node("n0", "a", vec![]))).unwrap();
            send_snapshot(&mut fleet, session, 2).unwrap();
            assert!(Arc::ptr_eq(&planned(&mut fleet).unwrap(), &before));
        }
        let namespace = FactChange::Namespace("team".into(), Some(Default::default()));
        fleet.intake_facts(&cluster(), 2, last(namespace)).unwrap();
        let after = planned(&mut fleet).unwrap();
        assert!(after.namespaces.contains_key("team") && after.nodes().ptr_eq(before.nodes()));
    }

    #[test]
    fn facts_change_with_their_sessions_snapshot() {
        let mut fleet = fleet();
        let before = planned(&mut fleet);
        fleet.intake_facts(&cluster(), 2, partial(node("n1", "a", vec![]))).unwrap();
        assert!(send_snapshot(&mut fleet, 2, 1).is_err());
        fleet.intake_facts(&cluster(), 3, last(node("n2", "a", vec![]))).unwrap();
        assert_eq!(planned(&mut fleet), before);
        send_snapshot(&mut fleet, 3, 1).unwrap();
        assert!(planned(&mut fleet).unwrap().nodes().keys().map(|name| name.as_str()).eq(["n2"]));
        // The agent is downgraded to 0.2.0.
        send_snapshot(&mut fleet, 4, 1).unwrap();
        assert_eq!(planned(&mut fleet), None);
    }

    #[test]
    fn invalid_facts_end_the_session() {
        let with_labels = |labels| {
            let mut frame = json!(last(node("n0", "a", vec![])));
            frame["labels"] = labels;
            serde_json::from_value(frame).unwrap()
        };
        let pod = ForeignPod { namespace: "x".repeat(16 << 10), ..ForeignPod::default() };
        let object = ObjectUse { kind: ObjectKind::RuntimeClass, name: "kata".into() };
        let facts = ObjectFacts { problem: Some("x".repeat(1 << 20)), ..ObjectFacts::default() };
        for (frame, expected) in [
            (with_labels(json!([["b", ""], ["a", ""]])), "not sorted"),
            (with_labels(json!([["a", "1"], ["a", "2"]])), "occurs twice"),
            (with_labels(json!([["a", ""]])), "does not exist"),
            (last(node("n0", &"x".repeat(400), vec![])), "a label is too large"),
            (last(node("n0", "a", vec![Arc::new(pod)])), "a pod is too large"),
            (last(node("n0", "a", vec![Arc::default(); MAX_FOREIGN_PODS + 1])), "a node's pods"),
            (last(FactChange::Object(ObjectKey { namespace: String::new(), object }, Some(facts.into()))), "an object"),
        ] {
            let mut fleet = fleet();
            let before = planned(&mut fleet);
            let error = fleet.intake_facts(&cluster(), 1, frame).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert!(fleet.intake_facts(&cluster(), 1, last(node("n1", "a", vec![]))).is_err());
            assert_eq!(planned(&mut fleet), before);
        }
    }

    #[test]
    fn number_of_nodes_is_limited() {
        let empty = |index| FactChange::Node(format!("n{index}").parse().unwrap(), Some(Arc::default()));
        let mut batch: VecDeque<_> = (0..=MAX_NODES).map(empty).collect();
        let mut fleet = Fleet::default();
        while !batch.is_empty() {
            let outcome = fleet.intake_facts(&cluster(), 1, FactsFrame::pack(&mut batch));
            assert_eq!(outcome.is_err(), batch.is_empty());
        }
    }

    #[test]
    fn numbers_of_objects_and_namespaces_are_limited() {
        let object = |name| {
            let object = ObjectUse { kind: ObjectKind::RuntimeClass, name };
            FactChange::Object(ObjectKey { namespace: String::new(), object }, Some(Arc::default()))
        };
        let namespace = |name| FactChange::Namespace(name, Some(Default::default()));
        for change in [object, namespace] {
            let mut intake = FactsIntake { session: Some(1), ..FactsIntake::default() };
            for index in 1..MAX_OBJECTS {
                intake.staged.apply(change(format!("{index:07}")));
            }
            assert_eq!(intake.take(1, partial(change("last".into())), None), Ok(()));
            assert!(matches!(intake.take(1, last(change("excess".into())), None), Err(BadFacts::TooLarge(_))));
        }
    }
}
