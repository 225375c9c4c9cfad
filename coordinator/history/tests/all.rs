//! Tests of the history, on a real engine and a real archive.

#![allow(clippy::unwrap_used)]

mod logs;
mod samples;
mod usage;
mod world;

#[test]
fn stored_schema_is_backward_compatible() {
    let mut schema = record::Schema::default();
    history::describe(&mut schema);
    let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("stored-schema.txt");
    schema.hold_to(&file).unwrap_or_else(|sentence| panic!("{sentence}"));
}
