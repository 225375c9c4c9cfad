//! Random input for the parsers of this API. It is built from their own keywords, so that it gets past their first
//! checks. `PROPTEST_CASES` sets the number of inputs.

use axum::extract::Query;
use manifest::{Budget, Source};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use prost::encoding::{bytes, uint64};
use serde_json::{Value, json};

use super::fields::{Manager, Managers};
use super::kinds::KINDS;
use super::patch::Patch;
use super::protobuf::parse;
use super::selector::Selector;

const WORDS: &[&str] =
    &["a", "", "0", "-", ".", "spec", "name", "env", "containers", "$patch", "delete", "replace", "f:a", "f:spec"];

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![Just(Value::Null), (0..3).prop_map(Value::from), select(WORDS).prop_map(Value::from)];
    leaf.prop_recursive(5, 48, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::from),
            btree_map(select(WORDS), inner, 0..5).prop_map(Value::from_iter)
        ]
    })
}

fn text(parts: &'static [&'static str], most: usize) -> impl Strategy<Value = String> {
    vec(select(parts), 0..most).prop_map(|parts| parts.concat())
}

fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut encoded = vec![];
    bytes::encode(number, &content.to_vec(), &mut encoded);
    encoded
}

fn message() -> impl Strategy<Value = Vec<u8>> {
    let number = (1..12u32, prop_oneof![0..3u64, any::<u64>()]).prop_map(|(number, value)| {
        let mut encoded = vec![];
        uint64::encode(number, &value, &mut encoded);
        encoded
    });
    prop_oneof![number, vec(any::<u8>(), 0..4)].prop_recursive(7, 32, 2, |inner| {
        let field =
            (prop_oneof![1..3u32, Just(6), 1..20u32], inner).prop_map(|(number, content)| field(number, &content));
        vec(field, 0..3).prop_map(|fields| fields.concat())
    })
}

proptest! {
    #[test]
    fn strategic_patches_keep_other_fields(spec in value(), change in value()) {
        let mut object = json!({"kept": 1, "containers": [spec]});
        Patch::Strategic(json!({"containers": [change, spec]})).apply(&mut object).unwrap();
        prop_assert!(object["kept"] == 1 && object["containers"].as_array().unwrap().len() <= 3);
    }

    #[test]
    fn json_patches_stay_within_the_budget(
        mut object in value(),
        operations in vec((select(&["add", "copy", "move", "remove", "replace"][..]), vec(text(&["/a", "/0", "/-"], 3), 2), value()), 0..8),
    ) {
        let operations = operations.into_iter().map(|(op, paths, value)| json!({"op": op, "path": paths[0], "from": paths[1], "value": value}));
        let result = Patch::Json(serde_json::from_value(operations.collect()).unwrap()).apply(&mut object);
        prop_assert!(result.is_err() || Budget::OBJECT.check_value(&object).is_ok());
    }

    #[test]
    fn field_sets_can_be_read_again(fields in value(), before in value(), after in value()) {
        let entry = json!({"manager": "m", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": fields}});
        let mut managers = Managers::parse(&[entry]).unwrap();
        let manager = Manager { name: "m", api_version: "v1" };
        let [mut before, after] = [before, after].map(|spec| json!({"spec": spec}));
        managers.remove_dropped(&manager, &after, &mut before);
        managers.update(&manager, &after, &before);
        managers.apply(&manager, &after, &before, &after, true).unwrap();
        let text = managers.into_text();
        let entries: Vec<Value> = serde_json::from_str(&text).unwrap_or_default();
        prop_assert_eq!(Managers::parse(&entries).unwrap_or_default().into_text(), text);
    }

    #[test]
    fn selectors_are_read_or_rejected(
        name in select(&["labelSelector", "fieldSelector"][..]),
        text in text(&["a", "1", "=", "!", ",", "(", ")", "+in+", "+notin", "%3C", "%3E", "%C3%A9", "/", "metadata.name"], 8),
        labels in value(),
    ) {
        let Query(params) = Query::try_from_uri(&format!("/?{name}={text}").parse().unwrap()).unwrap();
        match Selector::of(KINDS[0], &params) {
            Ok(selector) => {
                let matches = selector.matches(&json!({"metadata": {"labels": labels}}));
                prop_assert!(matches || !selector.is_empty());
            }
            Err(error) => prop_assert_eq!(error.code().0, 400),
        }
    }

    #[test]
    fn protobuf_is_read_or_rejected(job in message()) {
        match parse("Job", &[&b"k8s\0"[..], &field(2, &job)].concat()) {
            Ok(job) => prop_assert!(job.is_object()),
            Err(error) => prop_assert_eq!(error.code().0, 400),
        }
    }

    #[test]
    fn short_files_are_within_the_budget(
        text in text(&["a", ": ", "- ", "\n", "  ", "{", "}", "[", "]", ",", "&a ", "*a ", "\"", "\\", "#", "? ", "é", "\n---\n"], 24),
    ) {
        let text = format!("kind: List\nitems: {text}");
        prop_assert_eq!(Budget::OBJECT.check_json(text.as_bytes()).and(Budget::OBJECT.check_yaml(&text)), Ok(()));
        prop_assert!(Source::new("f", None, text.into()).map_or(true, |source| source.documents.len() < 24));
    }
}
