//! Notations that people write: names, amounts, GPU models and workloads. Each error says what
//! would be right.

#![allow(clippy::unwrap_used)]

use proptest::prelude::*;
use protocol::ids::{AttemptId, ClusterName, WorkloadName};
use protocol::kubernetes::{Quantity, Round};
use protocol::resources::{Cpu, DataSize, Gpus, Memory, Span};
use protocol::sku::Sku;
use protocol::workload::WorkloadSpec;

#[test]
fn names_follow_kubernetes_rules() {
    for good in ["a", "eu-west-1", "0", &"x".repeat(63)] {
        assert!(ClusterName::new(good).is_ok(), "{good}");
    }
    for bad in ["", "-a", "a-", "A", "a_b", "a.b", "ä", &"x".repeat(64)] {
        assert!(ClusterName::new(bad).is_err(), "{bad}");
    }
    assert!(WorkloadName::new("a.b").is_ok());
    let error = ClusterName::new("Eu").unwrap_err().to_string();
    assert!(error.contains("\"Eu\"") && error.contains("a-z, 0-9 and '-'"), "{error}");
}

#[test]
fn attempt_id_round_trips_through_text() {
    let id: AttemptId = "01234567-89ab-cdef-0123-456789abcdef-12".parse().unwrap();
    assert_eq!(id.number.0, 12);
    assert_eq!(id.to_string().parse::<AttemptId>().unwrap(), id);
    assert!("01234567-89ab-cdef-0123-456789abcdef-x".parse::<AttemptId>().is_err());
}

#[test]
fn amounts_parse_or_suggest_valid_format() {
    assert_eq!("4".parse(), Ok(Cpu(4_000)));
    assert_eq!("0.5".parse(), Ok(Cpu(500)));
    assert_eq!("1500m".parse(), Ok(Cpu(1_500)));
    assert_eq!("16Gi".parse(), Ok(Memory(16_384)));
    assert_eq!("1.5Gi".parse(), Ok(Memory(1_536)));
    assert_eq!("0.1Mi".parse(), Ok(Memory(1)), "rounded up: never less than was asked for");
    assert_eq!("1Ti".parse(), Ok(Memory(1_048_576)));
    assert_eq!("8".parse(), Ok(Gpus(8_000)));
    assert_eq!("90s".parse(), Ok(Span(90_000)));
    for bad in ["", "-1", "1.2345", "4 cores", "1e3", "m", "1.", ".5", "99999999999999999999"] {
        let error = bad.parse::<Cpu>().unwrap_err().to_string();
        assert!(error.contains("cores such as 4, 0.5 or 500m"), "{error}");
    }
    for (text, mib) in
        [("16G", 15_259), ("512M", 489), ("1T", 953_675), ("1k", 1), ("1.5M", 2), ("2113537068Ki", 2_064_002)]
    {
        assert_eq!(text.parse(), Ok(Memory(mib)), "{text}");
        assert_eq!(text.parse::<Quantity>().unwrap().mib(Round::Up), Ok(mib), "as in objects of Kubernetes: {text}");
    }
    assert_eq!("2T".parse(), Ok(DataSize(1_907_349)));
    for bad in
        ["16", "16m", "16B", "16K", "99999999999999999P", "18014398509481984Pi", "Gi", "-1Gi", "18446744073709551615Ti"]
    {
        assert!(bad.parse::<Memory>().is_err(), "{bad}");
    }
}

#[test]
fn driver_names_map_to_canonical_model() {
    for alias in ["H100", "NVIDIA H100 80GB HBM3", "nvidia-h100-80gb-hbm3", "h100", "NVIDIA_H100_80GB_HBM3"] {
        assert_eq!(Sku::parse(alias).unwrap().as_str(), "H100", "{alias}");
    }
    assert_eq!(Sku::parse("NVIDIA A100-SXM4-80GB").unwrap().as_str(), "A100-80GB");
    assert_eq!(Sku::from_driver("NVIDIA X9000 ").as_str(), "NVIDIA-X9000");
    let near = Sku::parse("H10O").unwrap_err().to_string();
    assert!(near.contains("did you mean H100?"), "{near}");
    let far = Sku::parse("banana").unwrap_err().to_string();
    assert!(far.contains("known: ") && !far.contains("did you mean"), "{far}");
}

fn problems(yaml: &str) -> Vec<String> {
    let spec: WorkloadSpec = serde_saphyr::from_str(yaml).unwrap();
    spec.problems().iter().map(ToString::to_string).collect()
}

#[test]
fn a_good_workload_has_no_problems() {
    let yaml = "ray:\n  entrypoint: python t.py\n  head: {cpu: 1, memory: 2Gi}\n  workers:\n  - {count: 2, cpu: 500m, memory: 1Gi, gpus: 8, gpu: [h100]}\n";
    assert_eq!(problems(yaml), Vec::<String>::new());
}

#[test]
fn every_problem_names_its_field() {
    let found = problems(
        "env: {\"A=B\": x}\nbatch:\n  command: []\n  groups:\n  - {name: a, count: 0, cpu: 0, memory: 1Gi, gpus: 1.5}\n  - {name: a, cpu: 1, memory: 1Gi, gpu: [T4]}\n",
    );
    for field in [
        "spec.env[\"A=B\"]:",
        "spec.batch.command:",
        "spec.batch.groups[0].count:",
        "spec.batch.groups[0].cpu:",
        "spec.batch.groups[0].gpus:",
        "spec.batch.groups[1].name:",
        "spec.batch.groups[1].gpu:",
    ] {
        assert!(found.iter().any(|p| p.starts_with(field)), "{field} in {found:#?}");
    }
    assert_eq!(found.len(), 7, "{found:#?}");
}

#[test]
fn elastic_groups_require_ray_workers_and_both_bounds() {
    let ray = |workers: &str| {
        problems(&format!(
            "ray: {{entrypoint: x, head: {{cpu: 1, memory: 1Gi}}, workers: [{{{workers}, cpu: 1, memory: 1Gi}}]}}"
        ))
    };
    assert_eq!(ray("min: 2, max: 8"), Vec::<String>::new());
    assert_eq!(ray("min: 2, max: 2"), Vec::<String>::new());
    let errors_of = |workers: &str| ray(workers).join("; ");
    let count = "spec.ray.workers[0].count: it can't be combined with min and max: leave it out, or them";
    assert_eq!(errors_of("count: 2, min: 2, max: 8"), count);
    assert_eq!(errors_of("min: 2"), "spec.ray.workers[0].min: max is required too: the largest number of members");
    assert_eq!(
        errors_of("max: 2"),
        "spec.ray.workers[0].max: min is required too: the number of members that start together"
    );
    assert_eq!(errors_of("min: 3, max: 2"), "spec.ray.workers[0].min: it is 3, above the max of 2");
    assert!(errors_of("min: 0, max: 2").contains("at least one member must start with the gang"));
    assert!(errors_of("min: 1, max: 200000").contains("200000 members in total"));
    let batch = problems("batch: {command: [x], groups: [{min: 1, max: 2, cpu: 1, memory: 1Gi}]}").join("; ");
    assert_eq!(
        batch,
        "spec.batch.groups[0].min: only Ray workers can be elastic, because every rank gets the world size when it starts: set count instead"
    );
    let spark = "spark: {main: x, driver: {cpu: 1, memory: 1Gi}, executors: {max: 2, cpu: 1, memory: 1Gi}}";
    assert!(problems(spark).join("; ").starts_with("spec.spark.executors.max: only Ray workers"));
}

#[test]
fn exactly_one_framework_is_required() {
    assert_eq!(problems("priority: 1"), ["spec: set one of ray, spark, batch and manifest"]);
    let both = "batch: {command: [x], groups: [{cpu: 1, memory: 1Gi}]}\nspark: {main: x, driver: {cpu: 1, memory: 1Gi}, executors: {cpu: 1, memory: 1Gi}}";
    assert_eq!(problems(both), ["spec: only one of ray, spark, batch and manifest may be set, not spark and batch"]);
}

#[test]
fn ineffective_field_is_rejected() {
    assert!(serde_saphyr::from_str::<WorkloadSpec>("priorityClassName: high").is_err());
}

proptest! {
    #[test]
    fn quantities_round_trip_through_display(milli in 0u64..1 << 50) {
        prop_assert_eq!(Cpu(milli).to_string().parse::<Cpu>().unwrap(), Cpu(milli));
        prop_assert_eq!(Memory(milli >> 12).to_string().parse::<Memory>().unwrap(), Memory(milli >> 12));
        prop_assert_eq!(DataSize(milli >> 3).to_string().parse::<DataSize>().unwrap(), DataSize(milli >> 3));
        prop_assert_eq!(Gpus(milli).to_string().parse::<Gpus>().unwrap(), Gpus(milli));
        prop_assert_eq!(Span(milli >> 4).to_string().parse::<Span>().unwrap(), Span(milli >> 4));
    }

    #[test]
    fn fuzzed_quantities_round_consistently(text in "[+-]?[0-9]{0,24}[.]?[0-9]{0,24}([eE][+-]?[0-9]{0,12}|[numkKMGTPE]i?)?") {
        use protocol::kubernetes::{Quantity, Round};
        if let Ok(Some(quantity)) = Quantity::of_json(Some(&text.into())) {
            for unit in [Quantity::milli, Quantity::mib, Quantity::whole] {
                if let (Ok(down), Ok(up)) = (unit(quantity, Round::Down), unit(quantity, Round::Up)) {
                    prop_assert!(down <= up && up - down <= 1);
                }
            }
        }
    }

    #[test]
    fn parsers_never_panic(text in "\\PC{0,30}") {
        let _ = text.parse::<Cpu>();
        let _ = text.parse::<Memory>();
        let _ = text.parse::<Span>();
        let _ = Sku::parse(&text);
        let _ = Sku::from_driver(&text);
        let _ = ClusterName::new(&text);
    }
}
