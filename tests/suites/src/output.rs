//! Parsing of the output of test programs: of libtest, and of tests with their own `main`.

use std::time::Duration;

/// A test with its duration.
#[derive(Debug, Clone, PartialEq)]
pub struct TestDuration {
    pub name: String,
    pub took: Duration,
}

/// Parses the duration of a test: `test NAME ... ok <1.234s>` from libtest, or `    NAME: 1.2 s`
/// from the others.
pub fn test_duration(line: &str) -> Option<TestDuration> {
    let (name, seconds) = match line.strip_suffix("s>") {
        Some(line) => {
            let (test, seconds) = line.rsplit_once(" <")?;
            (test.strip_prefix("test ")?.rsplit_once(" ... ")?.0, seconds)
        }
        None => {
            // The text before the name is an incomplete line of another test's thread.
            let (name, seconds) = line.strip_suffix(" s")?.rsplit_once(": ")?;
            // Progress messages of builds have whole seconds.
            seconds.contains('.').then_some(())?;
            (name.rsplit(' ').next().filter(|name| !name.is_empty())?, seconds)
        }
    };
    let took = Duration::try_from_secs_f64(seconds.parse().ok()?).ok()?;
    Some(TestDuration { name: name.to_owned(), took })
}

/// Parses the name in libtest's notice about a test that has not ended.
pub fn slow_test(line: &str) -> Option<&str> {
    Some(line.strip_prefix("test ")?.split_once(" has been running for over ")?.0)
}

/// Parses the number of passed tests.
pub fn passed(line: &str) -> Option<usize> {
    let counts = line.strip_prefix("test result: ")?.split_once(". ")?.1;
    counts.split_once(" passed; ")?.0.parse().ok()
}

/// Returns true if the line reports an ignored test, usually with the reason.
pub fn is_ignored(line: &str) -> bool {
    line.starts_with("test ") && line.contains(" ... ignored")
}

/// Returns both ends of each failure message in a program's output, for logs that keep only their end. A script prints
/// the reason last.
pub fn failures(output: &str) -> String {
    const LINES: usize = 8;
    const COLUMNS: usize = 400;
    let messages = output.split("\n---- ").skip(1);
    let lines = messages.flat_map(|message| {
        let lines = message.lines().take_while(|line| *line != "failures:");
        let mut lines = Vec::from_iter(lines.filter(|line| !line.is_empty()));
        if lines.len() > 2 * LINES {
            lines.splice(LINES..lines.len() - LINES, ["…"]);
        }
        lines
    });
    lines.map(|line| format!("    {line:.COLUMNS$}")).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_keep_name_and_reason() {
        let output =
            format!("test a ... FAILED\n\n---- a ----\ntimed out\n{}last\n---- b ----\nwrong", "log\n".repeat(50));
        let failures = failures(&output);
        assert!(
            failures.starts_with("    a ----\n    timed out\n") && failures.ends_with("last\n    b ----\n    wrong")
        );
        assert_eq!(failures.lines().count(), 19);
    }

    #[test]
    fn durations_parse_from_both_line_formats() {
        let of = |line| test_duration(line).map(|test| (test.name, test.took.as_millis()));
        assert_eq!(of("test queue::keeps_order ... ok <1.234s>"), Some(("queue::keeps_order".into(), 1234)));
        assert_eq!(of("    demo::ends_well: 61.5 s"), Some(("demo::ends_well".into(), 61_500)));
        assert_eq!(of("test a::first ...     b::second: 0.2 s"), Some(("b::second".into(), 200)));
        for other in
            ["test a ... ok", "running 3 tests", "took 3.0 s", ": 3.0 s", "", "a: ma.ny s", "building etcd: 30 s"]
        {
            assert_eq!(of(other), None, "{other:?}");
        }
    }

    #[test]
    fn passed_and_ignored_results_are_parsed() {
        let line = "test result: ok. 12 passed; 0 failed; 3 ignored; 0 measured; 0 filtered out; finished in 0.10s";
        assert_eq!(passed(line), Some(12));
        assert_eq!(passed("test result"), None);
        assert_eq!(slow_test("test a::b has been running for over 60 seconds"), Some("a::b"));
        assert!(is_ignored("test nodes::run_pods ... ignored, Go is not installed") && !is_ignored("test a ... ok"));
    }
}
