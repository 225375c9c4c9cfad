//! The wire format: the encoding of each type never changes, and input that isn't exactly one value
//! is rejected.

#![allow(clippy::unwrap_used)]

mod samples;

use std::fmt::Write;
use std::path::Path;

use proptest::prelude::*;
use protocol::capacity::{CapacityFrame, Changes, Delta};
use protocol::codec::{
    CodecError, HEADER_BYTES, Limited, VERSION, body_length, decode_body, decode_frame, encode_frame,
};
use protocol::control::{AgentMessage, CoordinatorMessage, Opening, PageAnswer};
use protocol::identity::CertificateNotice;
use protocol::ids::{AttemptId, AttemptNumber, Uid};
use protocol::node::{NodeFrame, NodeOrder, NodeToken};
use protocol::token::{TokenAnswer, TokenRequest};
use protocol::workload::WorkloadSpec;
use record::{Record, Schema};

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (i, byte) in bytes.iter().enumerate() {
        let gap = if i > 0 && i % 32 == 0 { "\n    " } else { "" };
        write!(text, "{gap}{byte:02x}").unwrap();
    }
    text
}

/// Encodes a type's samples as text, and checks that each can be decoded again.
fn golden<T: Limited + PartialEq + std::fmt::Debug>(samples: Vec<(&str, T)>) -> String {
    let mut text = format!("{} (version {VERSION}, at most {} bytes)\n", T::NAME, T::LIMIT);
    for (name, value) in samples {
        let frame = encode_frame(&value).unwrap();
        assert_eq!(decode_frame::<T>(&frame).unwrap(), value, "{name}");
        writeln!(text, "  {name}\n    {}", hex(&frame)).unwrap();
    }
    text
}

#[test]
fn wire_encoding_is_stable() {
    insta::assert_snapshot!("workload_spec", golden::<WorkloadSpec>(samples::specs()));
    insta::assert_snapshot!("node_frame", golden::<NodeFrame>(samples::node_frames()));
    insta::assert_snapshot!("node_order", golden::<NodeOrder>(vec![("full frame", NodeOrder::FullFrame)]));
    let token = vec![("token", NodeToken { token: "head.body.signature".into() })];
    insta::assert_snapshot!("node_token", golden::<NodeToken>(token));
    insta::assert_snapshot!("capacity_frame", golden::<CapacityFrame>(samples::capacity_frames()));
    insta::assert_snapshot!("agent_message", golden::<AgentMessage>(samples::agent_messages()));
    insta::assert_snapshot!("coordinator_message", golden::<CoordinatorMessage>(samples::coordinator_messages()));
    insta::assert_snapshot!("opening", golden::<Opening>(samples::openings()));
    insta::assert_snapshot!("page_answer", golden::<PageAnswer>(samples::page_answers()));
    insta::assert_snapshot!("token_request", golden::<TokenRequest>(samples::token_requests()));
    insta::assert_snapshot!("token_answer", golden::<TokenAnswer>(samples::token_answers()));
    insta::assert_snapshot!("certificate_notice", golden::<CertificateNotice>(samples::certificate_notices()));
}

#[test]
fn frame_must_hold_exactly_one_value() {
    let (_, request) = samples::openings().remove(0);
    let good = encode_frame(&request).unwrap();
    let refused = |bytes: &[u8]| decode_frame::<Opening>(bytes).unwrap_err();

    let mut left_over = good.clone();
    left_over.push(0);
    assert!(matches!(refused(&left_over), CodecError::LeftOver { bytes: 1, .. }));

    // The length includes the additional byte, so it belongs to the frame but not to the value.
    left_over[3] += 1;
    assert!(matches!(refused(&left_over), CodecError::LeftOver { bytes: 1, .. }));

    assert!(matches!(refused(&good[..good.len() - 1]), CodecError::CutShort { .. }));
    assert!(matches!(refused(&good[..HEADER_BYTES - 1]), CodecError::CutShort { .. }));
    assert!(matches!(refused(&[]), CodecError::CutShort { .. }));

    let mut unknown = good.clone();
    *unknown.last_mut().unwrap() = 0xff; // An end of nothing that began.
    assert!(matches!(refused(&unknown), CodecError::Malformed { .. }));
}

#[test]
fn version_mismatch_names_side_to_upgrade() {
    let good = encode_frame(&NodeOrder::FullFrame).unwrap();
    let refused = |version: u8| {
        let frame = [&good[..4], &[version], &good[5..]].concat();
        decode_frame::<NodeOrder>(&frame).unwrap_err().to_string()
    };
    assert_eq!(
        refused(15),
        "NodeOrder: its sender speaks version 15 of Tidewater's protocol, and its receiver version 16: upgrade the sender"
    );
    assert!(refused(17).ends_with("upgrade the receiver"), "{}", refused(17));
}

/// Messages as a later version might define them.
#[derive(Record)]
#[n(name = "LaterAgentMessage")]
enum LaterAgentMessage {
    #[n(1)]
    LeaseRequest {
        nonce: u64,
        #[n(50, default)]
        hint: u32,
        #[n(51, critical, default)]
        halves: bool,
    },
    #[n(99)]
    Weather(String),
}

#[test]
fn newer_messages_decode_unless_incompatible() {
    let decoded = |message: LaterAgentMessage| {
        let mut writer = record::Writer::default();
        message.write(&mut writer);
        decode_body::<AgentMessage>(&writer.finish().0)
    };
    let request = |halves| LaterAgentMessage::LeaseRequest { nonce: 7, hint: 9, halves };
    assert_eq!(decoded(request(false)).unwrap(), AgentMessage::LeaseRequest { nonce: 7 });
    let refused = decoded(request(true)).unwrap_err();
    assert!(matches!(refused, CodecError::Newer { is_kind: false, .. }), "{refused}");
    let passed_over = decoded(LaterAgentMessage::Weather("rain".into())).unwrap_err();
    assert!(matches!(passed_over, CodecError::Newer { is_kind: true, .. }), "{passed_over}");
}

#[test]
fn wire_schema_is_backward_compatible() {
    let mut schema = Schema::default();
    schema.add::<AgentMessage>().add::<CoordinatorMessage>().add::<Opening>().add::<PageAnswer>();
    schema.add::<protocol::code::CodeRequest>().add::<protocol::code::CodeAnswer>();
    schema.add::<NodeFrame>().add::<NodeOrder>().add::<NodeToken>().add::<TokenRequest>().add::<TokenAnswer>();
    schema.add::<CertificateNotice>();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("wire-schema.txt");
    schema.hold_to(&file).unwrap_or_else(|sentence| panic!("{sentence}"));
}

#[test]
fn oversized_frame_is_rejected_before_reading_body() {
    let body = u32::try_from(Opening::LIMIT + 1).unwrap();
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&(body + 1).to_be_bytes());
    header[4] = VERSION;
    assert!(matches!(body_length::<Opening>(&header), Err(CodecError::TooLong { .. })));
    header[..4].copy_from_slice(&0u32.to_be_bytes());
    assert!(matches!(body_length::<Opening>(&header), Err(CodecError::CutShort { .. })));
}

#[test]
fn encoder_rejects_oversized_value() {
    let mut spec = samples::specs().remove(0).1;
    spec.env.insert("BIG".into(), "x".repeat(WorkloadSpec::LIMIT));
    assert!(matches!(encode_frame(&spec), Err(CodecError::TooLong { .. })));
}

#[test]
fn hostile_length_allocation_is_bounded() {
    // A map of environment variables that claims to have 2^60 entries.
    let mut body = vec![0xa1, 10, 0xbb];
    body.extend((1u64 << 60).to_be_bytes());
    assert!(decode_body::<WorkloadSpec>(&body).is_err());
}

proptest! {
    #[test]
    fn decoder_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        let _ = decode_body::<WorkloadSpec>(&bytes);
        let _ = decode_body::<NodeFrame>(&bytes);
        let _ = decode_body::<NodeOrder>(&bytes);
        let _ = decode_body::<NodeToken>(&bytes);
        let _ = decode_body::<CapacityFrame>(&bytes);
        let _ = decode_body::<AgentMessage>(&bytes);
        let _ = decode_body::<CoordinatorMessage>(&bytes);
        let _ = decode_frame::<Opening>(&bytes);
        let _ = decode_frame::<PageAnswer>(&bytes);
        let _ = decode_body::<TokenRequest>(&bytes);
        let _ = decode_body::<TokenAnswer>(&bytes);
        let _ = decode_body::<CertificateNotice>(&bytes);
    }

    #[test]
    fn damaged_message_is_rejected_or_still_valid(at in 0usize..10_000, bit in 0u8..8, which in 0usize..100) {
        let messages = samples::agent_messages();
        let (_, message) = &messages[which % messages.len()];
        let mut frame = encode_frame(message).unwrap();
        let at = HEADER_BYTES + at % (frame.len() - HEADER_BYTES);
        frame[at] ^= 1 << bit;
        if let Ok(other) = decode_frame::<AgentMessage>(&frame) {
            // Any accepted value can be encoded again.
            let again = encode_frame(&other).unwrap();
            prop_assert_eq!(decode_frame::<AgentMessage>(&again).unwrap(), other);
        }
    }
}

#[test]
fn earlier_coordinators_skip_idle_attempts() {
    #[derive(Record)]
    struct EarlierDelta {
        sequence: u64,
    }

    let attempt = AttemptId { workload: Uid(u128::MAX), number: AttemptNumber(2) };
    let idle_attempts = Changes { gaps: vec![3, 0], values: vec![vec![attempt], vec![]] };
    let delta = Delta { sequence: 8, idle_attempts, ..Delta::default() };
    let mut writer = record::Writer::default();
    delta.write(&mut writer);
    let bytes = writer.finish().0;
    assert_eq!(Delta::read(&mut record::Reader::new(&bytes, 4096)).unwrap(), delta);
    let mut reader = record::Reader::new(&bytes, 4096);
    assert_eq!(EarlierDelta::read(&mut reader).unwrap().sequence, 8);
    assert_eq!(reader.used(), bytes.len());
}
