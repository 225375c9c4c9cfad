//! Tests that write logs and read them back.

use std::path::Path;

use protocol::log_lines::format_time_ns;
use protocol::log_position::LogHints;

use super::space::{fair_share, read_limit};
use super::*;

const KIB: u64 = 1024;
/// A time in 2026.
const START_NS: u64 = 1_790_000_000_000_000_000;

struct Logs {
    folder: tempfile::TempDir,
    writer: LogWriter,
}

impl Logs {
    fn with_limit(of_attempt: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        set_limit(folder.path(), of_attempt);
        let writer = LogWriter::open(folder.path(), &folder.path().join(LIMIT_FILE));
        Self { folder, writer }
    }

    /// Writes numbered lines, each with a time of its own.
    fn write(&mut self, member: &str, numbers: std::ops::Range<u64>) {
        for batch in Vec::from_iter(numbers).chunks(100) {
            let lines = Vec::from_iter(batch.iter().map(|number| (START_NS + 2 * number, format!("line {number}\n"))));
            self.writer.append(member, &Vec::from_iter(lines.iter().map(|(time, line)| (*time, line.as_bytes()))));
        }
    }

    fn reader(&self, member: &str, hints: LogHints) -> MemberReader {
        let mut reader = MemberReader::new(self.folder.path(), list(self.folder.path()).unwrap()[member].clone());
        reader.seek(&hints, "").unwrap();
        reader
    }

    fn read(&self, member: &str, hints: LogHints) -> String {
        rest_of(&mut self.reader(member, hints), false)
    }

    fn size(&self) -> u64 {
        std::fs::read_dir(self.folder.path()).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len()).sum()
    }
}

fn set_limit(folder: &Path, of_attempt: u64) {
    LogSpace::new(folder.to_owned(), LogLimits { of_attempt, ..LogLimits::default() }).keep_limits(&[]).unwrap();
}

fn rest_of(reader: &mut MemberReader, has_times: bool) -> String {
    String::from_utf8(std::iter::from_fn(|| reader.read(has_times).unwrap()).flatten().collect()).unwrap()
}

fn lines(numbers: std::ops::Range<u64>) -> String {
    numbers.map(|number| format!("line {number}\n")).collect()
}

/// Returns the length that a log had before it was shortened.
fn full_length(log: &str) -> usize {
    let missing =
        |line: &str| line.strip_prefix("[bytes of this log that are not kept: ")?.strip_suffix(']')?.parse().ok();
    log.lines().map(|line| missing(line).unwrap_or(line.len() + 1)).sum()
}

#[test]
fn log_within_its_limit_is_whole() {
    let mut logs = Logs::with_limit(1024 * KIB);
    logs.write("w-0", 0..10_000);
    assert!(list(logs.folder.path()).unwrap()["w-0"].len() > 1);
    assert_eq!(logs.read("w-0", LogHints::default()), lines(0..10_000));
}

#[test]
fn long_log_loses_its_middle_and_spares_a_short_one() {
    let mut logs = Logs::with_limit(512 * KIB);
    logs.write("quiet", 0..100);
    logs.write("loud", 0..100_000);
    assert!(logs.size() <= 512 * KIB, "{}", logs.size());
    assert_eq!(logs.read("quiet", LogHints::default()), lines(0..100));
    let log = logs.read("loud", LogHints::default());
    assert!(log.starts_with(&lines(0..300)) && log.ends_with(&lines(97_000..100_000)));
    assert_eq!(full_length(&log), lines(0..100_000).len());
}

#[test]
fn lower_limit_keeps_the_beginning() {
    let mut logs = Logs::with_limit(64 * 1024 * KIB);
    logs.write("w-0", 0..50_000);
    set_limit(logs.folder.path(), 256 * KIB);
    logs.writer = LogWriter::open(logs.folder.path(), &logs.folder.path().join(LIMIT_FILE));
    logs.write("w-0", 50_000..50_100);
    let log = logs.read("w-0", LogHints::default());
    assert!(logs.size() <= 256 * KIB && log.starts_with(&lines(0..100)) && log.ends_with(&lines(50_000..50_100)));
    assert_eq!(full_length(&log), lines(0..50_100).len());
}

#[test]
fn very_many_members_stay_within_the_limit() {
    let mut logs = Logs::with_limit(256 * KIB);
    (0..200).for_each(|member| logs.write(&format!("w-{member}"), 0..100));
    assert!(logs.size() <= 256 * KIB);
    for member in 0..200 {
        assert_eq!(full_length(&logs.read(&format!("w-{member}"), LogHints::default())), lines(0..100).len());
    }
}

#[test]
fn reader_that_is_overtaken_gets_a_note() {
    let mut logs = Logs::with_limit(256 * KIB);
    logs.write("w-0", 0..2_000);
    let mut reader = logs.reader("w-0", LogHints::default());
    let first = rest_of(&mut reader, false);
    logs.write("w-0", 2_000..50_000);
    reader.refresh(list(logs.folder.path()).unwrap().remove("w-0").unwrap());
    let rest = rest_of(&mut reader, false);
    assert!(rest.contains("not kept") && rest.ends_with("line 49999\n"));
    assert_eq!(full_length(&(first + &rest)), lines(0..50_000).len());
}

#[test]
fn hints_skip_all_but_the_wanted_lines() {
    let mut logs = Logs::with_limit(4096 * KIB);
    logs.write("w-0", 0..30_000);
    let tail = |lines| logs.read("w-0", LogHints { tail: Some(lines), ..LogHints::default() });
    assert_eq!(tail(2), lines(29_997..30_000));
    assert_eq!(tail(20_000), lines(9_999..30_000));
    assert_eq!(tail(u64::MAX), lines(0..30_000));
    let since =
        |number: u64| logs.read("w-0", LogHints { since_ns: Some(START_NS + 2 * number), ..LogHints::default() });
    assert_eq!(since(12_345), lines(12_345..30_000));
    assert_eq!(since(99_999), lines(29_999..30_000));
    let excerpt = logs.read("w-0", LogHints { excerpt: Some(1_000), ..LogHints::default() });
    assert!(excerpt.len() < 2_100 && excerpt.starts_with("line 0\n") && excerpt.ends_with("line 29999\n"));
}

#[test]
fn line_has_the_time_of_its_first_byte() {
    let mut logs = Logs::with_limit(KIB * KIB);
    logs.writer.append("w-0", &[(START_NS, b"a\nb"), (START_NS + 5, b"c\nd\n"), (START_NS + 4, b"e\n")]);
    let [first, second] = [START_NS, START_NS + 5].map(format_time_ns);
    let timed = |hints| rest_of(&mut logs.reader("w-0", hints), true);
    assert_eq!(timed(LogHints::default()), format!("{first}a\n{first}bc\n{second}d\n{second}e\n"));
    assert_eq!(
        timed(LogHints { since_ns: Some(START_NS + 1), ..LogHints::default() }),
        format!("{second}d\n{second}e\n")
    );
}

#[test]
fn log_of_an_earlier_guard_has_its_times() {
    let logs = Logs::with_limit(KIB * KIB);
    std::fs::write(logs.folder.path().join("w-0.log"), "a\nb\n").unwrap();
    std::fs::write(logs.folder.path().join("w-0.times"), format!("{:020} {:020}\n", 2, 1_000)).unwrap();
    let log = rest_of(&mut logs.reader("w-0", LogHints::default()), true);
    assert!(log.starts_with("1970-01-01T00:00:01.000000000Z a\n20") && log.ends_with("Z b\n"), "{log}");
    let times = crate::guard::log_times::LineTimes::open(logs.folder.path(), &logs.folder.path().join("w-0.log"));
    assert_eq!(times.unwrap().add(b"a\nb\n").unwrap(), log.as_bytes());
}

#[test]
fn longest_live_logs_share_what_the_others_leave() {
    assert_eq!(fair_share(&mut [10, 500, 10, 900], 420), 200);
    assert_eq!(fair_share(&mut [10, 20], 420), 410);
    assert_eq!(fair_share(&mut [], 420), 420);
}

#[test]
fn total_is_kept_at_the_cost_of_the_longest_logs() {
    let folder = tempfile::tempdir().unwrap();
    let logs = [
        ("short", 8, false),
        ("long", 400, false),
        ("a", 400, true),
        ("b", 400, true),
        ("c", 400, true),
        ("d", 400, true),
    ];
    let all = logs.map(|(name, kib, is_live)| {
        let path = folder.path().join(name);
        std::fs::write(&path, vec![b'x'; kib * 1024]).unwrap();
        AttemptLogs { path, is_live }
    });
    let limits = LogLimits { total: 1024 * KIB, ..LogLimits::default() };
    LogSpace::new(folder.path().to_owned(), limits).keep_limits(&all).unwrap();
    assert_eq!(all.map(|logs| logs.path.exists()), [true, false, true, true, true, true]);
    assert_eq!(read_limit(&folder.path().join(LIMIT_FILE)), Some(192 * KIB));
}

#[test]
fn final_gap_is_noted_without_a_new_file() {
    let mut logs = Logs::with_limit(1024 * KIB);
    logs.write("w-0", 0..2);
    // Folders in place of its files fail as a full XFS does.
    let marks = Segment::of(logs.folder.path(), "w-0", 0).marks;
    std::fs::remove_file(&marks).unwrap();
    std::fs::create_dir(marks).unwrap();
    std::fs::create_dir(Segment::of(logs.folder.path(), "w-0", lines(0..4).len() as u64).marks).unwrap();
    logs.write("w-0", 2..4);
    let mut reader = MemberReader::new(logs.folder.path(), list(logs.folder.path()).unwrap()["w-0"].clone());
    assert_eq!(rest_of(&mut reader, false), lines(0..2) + "[bytes of this log that are not kept: 14]\n");
}

#[test]
fn since_and_tail_show_the_end_of_a_progress_bar() {
    let mut logs = Logs::with_limit(256 * 1024 * KIB);
    let update = |step: u64| format!("\r{step:>1000}");
    (0..8_000).for_each(|step| logs.writer.append("w-0", &[(START_NS + step, update(step).as_bytes())]));
    let since = logs.read("w-0", LogHints { since_ns: Some(START_NS + 7_998), ..LogHints::default() });
    assert_eq!(format!("\r{since}"), update(7_998) + &update(7_999));
    let tail = logs.read("w-0", LogHints { tail: Some(1), ..LogHints::default() });
    assert!(tail.ends_with(&update(7_999)) && tail.len() < 1_500_000, "{}", tail.len());
}

#[test]
fn uncopied_logs_lose_only_their_middle() {
    let mut all = Vec::from_iter((0..3).map(|_| Logs::with_limit(64 * 1024 * KIB)));
    all.iter_mut().for_each(|logs| logs.write("w-0", 0..30_000));
    let ended = Vec::from_iter(all.iter().map(|logs| AttemptLogs { path: logs.folder.path().into(), is_live: false }));
    let folder = tempfile::tempdir().unwrap();
    LogSpace::new(folder.path().into(), LogLimits { total: 3 * 1024 * KIB, ..LogLimits::default() })
        .keep_limits(&ended)
        .unwrap();
    for logs in &all {
        let log = logs.read("w-0", LogHints::default());
        assert!(log.starts_with("line 0\n") && log.contains("not kept"), "{}", &log[..100]);
        assert!(log.ends_with("line 29999\n"));
    }
}
