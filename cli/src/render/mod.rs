//! Output of commands. Other files turn objects into text; this one writes it, and takes care of
//! colours and of readers that exit early.

pub mod age;
pub mod capacity;
pub mod clusters;
pub mod data;
pub mod explanation;
pub mod gpus;
pub mod kinds;
pub mod log_text;
pub mod nodes;
pub mod obstacle;
pub mod pools;
pub mod progress;
pub mod restored;
pub mod schedule;
pub mod status_lines;
pub mod streamed;
pub mod table;
pub mod tasks;
pub mod upgrade;
pub mod usage;
pub mod workload;

use std::io::{IsTerminal, Write};

use anstyle::{AnsiColor, Style};
use serde::Serialize;

use crate::args::{Format, Global};
use crate::exit::Failure;

/// The destination of output and its properties.
#[derive(Debug, Clone)]
pub struct Out {
    /// The output format.
    pub format: Format,
    /// Whether stdout supports colours.
    pub colour: bool,
    /// Whether stderr supports colours.
    error_colour: bool,
    /// The width of the terminal in columns; `None` without a terminal, when nothing is wrapped.
    pub width: Option<u16>,
}

/// Returns whether to use colours, according to <https://no-color.org> and
/// <https://bixense.com/clicolors>.
fn colours(no_color: bool, terminal: bool) -> bool {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    if no_color || set("NO_COLOR").is_some() {
        return false;
    }
    if set("CLICOLOR_FORCE").is_some_and(|value| value != "0") {
        return true;
    }
    terminal && set("TERM").is_none_or(|term| term != "dumb")
}

impl Out {
    /// Reads the properties from the command line and the environment.
    pub fn new(global: &Global) -> Self {
        let terminal = std::io::stdout().is_terminal();
        Self {
            format: global.output,
            colour: colours(global.no_color, terminal),
            error_colour: colours(global.no_color, std::io::stderr().is_terminal()),
            width: terminal.then(|| comfy_table::Table::new().width()).flatten(),
        }
    }

    /// Returns the properties of plain tables, without colours and wrapping.
    pub fn plain() -> Self {
        Self { format: Format::Table, colour: false, error_colour: false, width: None }
    }

    /// Writes text to stdout.
    pub fn print(&self, text: &str) -> anyhow::Result<()> {
        self.bytes(text.as_bytes())
    }

    /// Writes bytes to stdout and flushes them. If the reader has exited, like `head` does, the
    /// command ends without an error.
    pub fn bytes(&self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut stdout = std::io::stdout().lock();
        stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(|e| match e.kind() {
            std::io::ErrorKind::BrokenPipe => Failure::ReaderGone.into(),
            _ => anyhow::anyhow!("can't write to standard output: {e}"),
        })
    }

    /// Prints an object as JSON or YAML, or as the text that `people` returns.
    pub fn object<T: Serialize>(&self, object: &T, people: impl FnOnce() -> String) -> anyhow::Result<()> {
        match self.format {
            Format::Json => self.print(&json(object)?),
            Format::Yaml => self.print(&yaml(object)?),
            Format::Name => self.print(&names(&serde_json::to_value(object)?)),
            Format::Table | Format::Wide | Format::Csv => self.print(&people()),
        }
    }

    /// Returns true if tables have additional columns.
    pub fn wide(&self) -> bool {
        self.format == Format::Wide
    }

    /// Returns true if the output is for people, not for programs.
    pub fn for_people(&self) -> bool {
        matches!(self.format, Format::Table | Format::Wide)
    }

    /// Prints an error on stderr.
    pub fn error(&self, text: &str) {
        self.say("error: ", AnsiColor::Red, text);
    }

    /// Prints a warning on stderr.
    pub fn warn(&self, text: &str) {
        self.say("warning: ", AnsiColor::Yellow, text);
    }

    /// Prints a line on stderr.
    pub fn note(&self, text: &str) {
        self.say("", AnsiColor::White, text);
    }

    fn say(&self, label: &str, colour: AnsiColor, text: &str) {
        let style = if self.error_colour && !label.is_empty() { colour.on_default().bold() } else { Style::new() };
        // If stderr can't be written, there is nowhere to report that.
        let _ = writeln!(std::io::stderr().lock(), "{style}{label}{style:#}{text}");
    }

    /// Formats a heading.
    pub fn heading(&self, text: &str) -> String {
        let style = if self.colour { Style::new().bold() } else { Style::new() };
        format!("{style}{text}{style:#}")
    }
}

/// Returns the name of an object, or those of a list's items, each on a line.
fn names(object: &serde_json::Value) -> String {
    let items = object["items"].as_array().map_or(std::slice::from_ref(object), Vec::as_slice);
    let names = items.iter().filter_map(|item| item["metadata"]["name"].as_str().or(item["name"].as_str()));
    names.flat_map(|name| [name, "\n"]).collect()
}

fn json<T: Serialize>(object: &T) -> anyhow::Result<String> {
    let mut text = serde_json::to_string_pretty(object)? + "\n";
    // JSON allows these characters, but a terminal may execute them.
    for c in ('\u{7f}'..='\u{9f}').filter(|c| text.contains(*c)).collect::<Vec<_>>() {
        text = text.replace(c, &format!("\\u{:04x}", u32::from(c)));
    }
    Ok(text)
}

fn yaml<T: Serialize>(object: &T) -> anyhow::Result<String> {
    // The conversion to JSON first ensures that both formats have the same fields.
    let text = serde_saphyr::to_string(&serde_json::to_value(object)?)?;
    Ok(if text.ends_with('\n') { text } else { text + "\n" })
}
