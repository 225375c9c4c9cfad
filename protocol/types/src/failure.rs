//! Finds the cause of a failure in the end of a log. Agents report how a member ended, followed by a few lines of its
//! log. Lists and statuses show only the [`headline`] of such a message.

use crate::errors::FailureClass;

/// The bytes at the end of a log that are searched. Launchers such as torchrun print pages after the real exception.
pub const SEARCHED_BYTES: usize = 32 * 1024;
/// The most bytes of a log that [`with_log`] quotes.
pub const MAX_QUOTED_BYTES: usize = QUOTED_LINES * (MAX_LINE + 1);
/// Begins the line that a member prints if its `spec.setup` fails.
pub const SETUP_FAILED: &str = "tidewater: setup failed";

/// Ends the first line of a message that goes on with a log.
const LOG_FOLLOWS: &str = "; the end of its log:";
const QUOTED_LINES: usize = 12;
/// The most bytes of a quoted line, and therefore of a cause.
const MAX_LINE: usize = 160;
/// Exceptions that only say that another process has failed.
const CONSEQUENCES: [&str; 5] = [
    "ChildFailedError",
    "CalledProcessError",
    "SignalException",
    "Connection closed by peer",
    "Connection reset by peer",
];

/// Returns a message with the way that a member ended, and the lines of its log that tell why.
pub fn with_log(ending: &str, log: &str) -> String {
    let lines = visible_lines(log);
    let end = match find_exception(&lines) {
        Some(position) if position + QUOTED_LINES < lines.len() && !is_of_setup(log) => position + 1,
        _ => lines.len(),
    };
    if end == 0 {
        return format!("{ending}, and its log is empty");
    }
    let quoted = Vec::from_iter(lines[end.saturating_sub(QUOTED_LINES)..end].iter().map(|line| shorten(line)));
    format!("{ending}{LOG_FOLLOWS}\n{}", quoted.join("\n"))
}

/// Returns true if a log, or a message that quotes one, ends with a failure of `spec.setup`.
pub fn is_of_setup(log: &str) -> bool {
    log.trim_end().lines().last().is_some_and(|line| line.contains(SETUP_FAILED))
}

/// Returns the lines of a log that a message quotes.
pub fn quoted_log(message: &str) -> Option<&str> {
    Some(message.split_once('\n')?.1)
}

/// Returns a message without the log that it quotes.
pub fn without_log(message: &str) -> &str {
    message.lines().next().unwrap_or_default().trim_end_matches(LOG_FOLLOWS)
}

/// Returns one line that begins with the cause of a failure: its exception, or else the way that the member ended.
pub fn headline(class: FailureClass, message: &str, exit_code: Option<i32>) -> String {
    let ending = without_log(message);
    let log = quoted_log(message).unwrap_or_default();
    // A lost node or a faulty GPU is the cause of whatever the program printed last.
    if class == FailureClass::Infrastructure && message[ending.len()..].starts_with(LOG_FOLLOWS) {
        return ending.to_owned();
    }
    let mut lines = visible_lines(log);
    if is_of_setup(log) {
        lines.pop();
        return match find_cause(&lines).or(lines.last().map(|line| line.trim())) {
            Some(cause) => format!("setup failed: {}; {ending}", shorten(cause)),
            None => format!("setup failed; {ending}"),
        };
    }
    // An exception before a signal may have been handled long ago.
    if let Some(signal) = exit_code.and_then(describe_signal) {
        let is_explained = ending.contains(" was killed");
        return if is_explained { ending.to_owned() } else { format!("{signal}: {ending}") };
    }
    match (find_cause(&lines), lines.last()) {
        (Some(cause), _) => format!("{}; {ending}", shorten(cause)),
        (None, Some(last)) => format!("{ending} after printing: {}", shorten(last.trim())),
        (None, None) => ending.to_owned(),
    }
}

/// Describes the signal for which Linux shells and container runtimes return this exit code.
fn describe_signal(exit_code: i32) -> Option<&'static str> {
    Some(match exit_code.checked_sub(128)? {
        4 => "illegal instruction (SIGILL)",
        6 => "aborted (SIGABRT)",
        7 => "bus error (SIGBUS)",
        8 => "arithmetic error (SIGFPE)",
        9 => "killed (SIGKILL)",
        11 => "segmentation fault (SIGSEGV)",
        15 => "terminated (SIGTERM)",
        _ => return None,
    })
}

fn find_cause(lines: &[String]) -> Option<&str> {
    let is_error = |line: &String| {
        let line = line.trim_start().to_ascii_lowercase();
        ["error:", "fatal:", "panic:", "e: ", "× "].iter().any(|label| line.starts_with(label))
    };
    let position = find_exception(lines).or_else(|| lines.iter().rposition(is_error))?;
    Some(without_rank(&lines[position]).trim())
}

/// Returns the position of the exception that ended a program.
fn find_exception(lines: &[String]) -> Option<usize> {
    let is_consequence = |position: usize| CONSEQUENCES.iter().any(|text| lines[position].contains(text));
    let mut exceptions = (0..lines.len()).rev().filter(|position| is_exception(&lines[..=*position]));
    let last = exceptions.next()?;
    if is_consequence(last) {
        return exceptions.find(|position| !is_consequence(*position)).or(Some(last));
    }
    // A program that went on for long has handled its exception. Java's indented stack trace doesn't count.
    let later_output = lines[last + 1..].iter().filter(|line| !line.starts_with(char::is_whitespace));
    (later_output.count() < QUOTED_LINES).then_some(last)
}

/// Returns true if the last of these lines names an exception of Python or Java.
fn is_exception(lines: &[String]) -> bool {
    let Some((line, before)) = lines.split_last() else { return false };
    let line = without_rank(line).trim_start_matches("Caused by: ");
    let name = line.split(':').next().unwrap_or_default();
    let is_name =
        !name.is_empty() && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._$".contains(letter));
    // A class can have any name, but its line follows the indented frames of a traceback.
    let mut frames = before.iter().rev().map(|line| without_rank(line)).take_while(|line| line.starts_with(' '));
    let is_class = name.ends_with("Error") || name.ends_with("Exception");
    line.starts_with("Exception in thread \"")
        || (is_name && (is_class || frames.any(|frame| frame.starts_with("  File \""))))
}

/// Removes the prefix that PyTorch writes before the lines of a traceback, such as `[rank3]: `.
fn without_rank(line: &str) -> &str {
    line.strip_prefix("[rank").and_then(|rest| rest.split_once("]: ")).map_or(line, |(_, text)| text)
}

/// Returns the lines that have text, without colours, and with only the last state of each progress bar.
fn visible_lines(log: &str) -> Vec<String> {
    let without_colours = |line: &str| {
        let mut parts = line.split("\x1b[");
        let first = parts.next().unwrap_or_default();
        let rest = parts.filter_map(|part| Some(part.split_once(|letter: char| letter.is_ascii_alphabetic())?.1));
        std::iter::once(first).chain(rest).collect::<String>()
    };
    let lines = log.lines().filter_map(|line| line.trim_end().rsplit('\r').next());
    lines.map(without_colours).filter(|line| !line.trim().is_empty()).collect()
}

/// Cuts a long line, after a sentence if it has several.
fn shorten(line: &str) -> String {
    if line.len() <= MAX_LINE {
        return line.to_owned();
    }
    let start = &line[..line.floor_char_boundary(MAX_LINE - '…'.len_utf8())];
    format!("{}…", start.rsplit_once(". ").map_or(start, |(sentences, _)| sentences))
}
