#![allow(clippy::unwrap_used)]

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::workload::workload_of;

fn at(text: &str) -> UnixMs {
    humantime::parse_rfc3339(&format!("{text}:00Z")).unwrap().into()
}

fn timetable(cron: &str, zone: Option<&str>) -> Result<Timetable, SpecError> {
    Timetable::of(&ScheduleSpec { time_zone: zone.map(str::to_owned), ..ScheduleSpec::new(cron) })
}

#[track_caller]
fn assert_ticks(cron: &str, zone: Option<&str>, times: &[&str]) {
    let timetable = timetable(cron, zone).unwrap();
    for pair in times.windows(2) {
        assert_eq!(timetable.next_after(at(pair[0])).unwrap().date().to_string(), format!("{}:00Z", pair[1]));
    }
}

#[test]
fn restricted_days_and_weekdays_are_alternatives() {
    assert_ticks("0 0 13 * fri", None, &["2027-01-07T00:00", "2027-01-08T00:00", "2027-01-13T00:00"]);
    assert_ticks("0 0 * * FRI", None, &["2027-01-08T00:00", "2027-01-15T00:00"]);
    assert_ticks("0 0 */10 * fri", None, &["2027-01-08T00:00", "2027-01-11T00:00", "2027-01-15T00:00"]);
}

#[test]
fn skipped_time_has_no_tick() {
    let times = ["2027-03-27T00:00", "2027-03-27T01:30", "2027-03-29T00:30"];
    assert_ticks("30 2 * * *", Some("Europe/Berlin"), &times);
}

#[test]
fn repeated_time_has_two_ticks() {
    let times = ["2027-10-31T00:00", "2027-10-31T00:30", "2027-10-31T01:30", "2027-11-01T01:30"];
    assert_ticks("CRON_TZ=Europe/Berlin 30 2 * * *", None, &times);
}

#[test]
fn period_counts_from_the_previous_tick() {
    assert_ticks("@every 1h30m", None, &["2027-01-01T00:07", "2027-01-01T01:37", "2027-01-01T03:07"]);
}

#[test]
fn impossible_date_has_no_tick() {
    assert_eq!(timetable("0 0 30 2 *", Some("America/New_York")).unwrap().next_after(at("2027-01-01T00:00")), None);
    assert_ticks("0 0 29 2 *", None, &["2096-03-01T00:00", "2104-02-29T00:00"]);
}

#[test]
fn errors_name_the_field_and_the_remedy() {
    let error = |cron: &str, zone| timetable(cron, zone).unwrap_err().to_string();
    assert!(error("0 0 0 * * *", None).starts_with("spec.schedule.cron: it has 6 fields: write minute"));
    assert!(error("0 0 * * 7", None).contains("the day of the week has \"7\": write *, a value from 0 to 6"));
    assert!(error("5-1 * * * *", None).contains("the minute has \"5-1\""));
    assert!(error("*/0 * * * *", None).contains("the minute has \"*/0\""));
    assert!(error("@reboot", None).contains("write @yearly"));
    assert!(error("@every 9s", None).contains("write at least 10s"));
    assert!(error(&"1,".repeat(501), None).contains("at most 1000 characters"));
    assert!(error("@daily", Some("Local")).starts_with("spec.schedule.timeZone: \"Local\" is no time zone"));
    assert!(error("TZ=UTC @daily", Some("UTC")).contains("names a time zone too"));
}

proptest! {
    #[test]
    fn latest_tick_is_the_last_of_all(
        cron in prop::sample::select(vec!["* * * * *", "*/7 2 * * *", "@weekly", "59 23 31 * *", "@every 95s"]),
        start_ms in 0..400 * 86_400_000u64,
        length_ms in 0..9 * 86_400_000u64,
    ) {
        let timetable = timetable(cron, Some("Australia/Lord_Howe")).unwrap();
        let previous = at("2027-01-01T00:00").plus(start_ms);
        let until = previous.plus(length_ms / if cron.starts_with("* ") { 20 } else { 1 });
        let all = std::iter::successors(timetable.next_after(previous), |tick| timetable.next_after(*tick));
        prop_assert_eq!(timetable.latest_between(previous, until), all.take_while(|tick| *tick <= until).last());
    }

    #[test]
    fn expressions_never_panic(cron in "(@every )?([0-9*?,/-]{1,4}|mon|1e9y)( [0-9*?,/-]{1,4}){0,5}", now: u64) {
        if let Ok(timetable) = timetable(&cron, Some("Pacific/Apia")) {
            prop_assert!(timetable.latest_between(UnixMs(now / 2), UnixMs(now)) <= Some(UnixMs(now)));
        }
    }
}

fn cron_job(change: impl FnOnce(&mut Value)) -> Value {
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox"}]});
    let mut object = json!({
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": "nightly", "labels": {"own": "1", "tidewater.dev/pool": "research"}},
        "spec": {
            "schedule": "@daily",
            "timeZone": "Asia/Tokyo",
            "concurrencyPolicy": "Forbid",
            "suspend": true,
            "startingDeadlineSeconds": 200,
            "successfulJobsHistoryLimit": 0,
            "failedJobsHistoryLimit": 7,
            "jobTemplate": {"metadata": {"labels": {"team": "a"}}, "spec": {"template": {"spec": pod}}},
        },
    });
    change(&mut object);
    object
}

#[test]
fn cron_job_keeps_all_its_fields() {
    let object = cron_job(|object| object["metadata"]["labels"] = json!({"own": "1"}));
    let WorkloadSpec { schedule, hold, manifest, .. } = workload_of(&object).unwrap().spec;
    assert_eq!(SCHEDULED_KINDS[0].spec_of(&schedule.unwrap(), hold, manifest.unwrap().object()), object["spec"]);
}

#[test]
fn runs_get_the_labels_of_the_template() {
    let workload = workload_of(&cron_job(|_| {})).unwrap();
    assert_eq!(workload.spec.pool.as_ref().unwrap().name().as_str(), "research");
    let run = workload.spec.metadata_of_run(&workload.metadata.name, Uid(1), at("2027-01-01T00:00"));
    assert_eq!(Vec::from_iter(run.labels.keys()), ["team", "tidewater.dev/pool", SCHEDULE_LABEL]);
    assert!(run.owner_references.contains(r#""kind":"CronJob""#));
    assert!(!workload.spec.for_runs().hold);
}

#[test]
fn errors_name_the_fields_of_the_cron_job() {
    let field = |change: fn(&mut Value)| workload_of(&cron_job(change)).unwrap_err().remove(0).field;
    assert_eq!(field(|object| object["spec"]["timezone"] = json!("UTC")), "spec.timezone");
    assert_eq!(field(|object| object["spec"]["concurrencyPolicy"] = json!("forbid")), "spec.concurrencyPolicy");
    assert_eq!(field(|object| object["spec"]["failedJobsHistoryLimit"] = json!(-1)), "spec.failedJobsHistoryLimit");
    assert_eq!(field(|object| object["spec"]["jobTemplate"] = Value::Null), "spec.jobTemplate");
    assert_eq!(field(|object| object["metadata"]["name"] = json!("A")), "metadata.name");
    assert_eq!(
        field(|object| object["spec"]["jobTemplate"]["spec"]["parallelism"] = json!(0)),
        "spec.jobTemplate.spec.parallelism"
    );
}

#[test]
fn name_and_history_are_limited() {
    let problems = |length: usize, keep_failed: u32| {
        let schedule = ScheduleSpec { keep_failed, ..ScheduleSpec::new("@daily") };
        let spec = WorkloadSpec { schedule: Some(Box::new(schedule)), ..WorkloadSpec::default() };
        let mut found = Vec::from_iter(
            spec.schedule_problems(&"a".repeat(length).parse().unwrap()).into_iter().map(|error| error.problem),
        );
        spec.check_schedule(&mut |_, problem| found.push(problem));
        found
    };
    assert_eq!(problems(52, 1_000), [""; 0]);
    let expected = ["a schedule's name has at most 52 characters: shorten it", "it is 1001: write at most 1000"];
    assert_eq!(problems(53, 1_001), expected);
}
