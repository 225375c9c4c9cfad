//! A status line for each awaited workload, below its log. Without a terminal, changes are printed as lines instead.
//!
//! A status line is drawn by clearing the cursor's line. So all are hidden while the log ends within a line, as it does
//! during a progress bar.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::IsTerminal;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget};
use protocol::api::WorkloadObject;
use protocol::ids::WorkloadKey;

use super::workload::{is_terminal, phase_of, tasks_of};
use super::{Out, progress};

pub struct StatusLines {
    all: MultiProgress,
    bars: BTreeMap<WorkloadKey, ProgressBar>,
    has_terminal: bool,
    /// True while the log's last line is unfinished.
    is_within_line: Cell<bool>,
    reported: RefCell<BTreeMap<WorkloadKey, String>>,
    /// If set, the line with the result is stored here instead of printed.
    pub held_back: Option<Cell<Option<String>>>,
}

impl StatusLines {
    pub fn new(keys: &[WorkloadKey]) -> Self {
        let all = MultiProgress::new();
        let bar = |key: &WorkloadKey| all.add(progress::spinner(format!("{}: accepted", key.name)));
        let bars = keys.iter().map(|key| (key.clone(), bar(key))).collect();
        let has_terminal = !all.is_hidden();
        Self {
            all,
            bars,
            has_terminal,
            is_within_line: Cell::new(false),
            reported: RefCell::default(),
            held_back: None,
        }
    }

    /// Updates the status line of a workload. Its end is also printed as a permanent line.
    pub fn show(&self, key: &WorkloadKey, object: &WorkloadObject, out: &Out) {
        let phase = phase_of(object);
        let message = object.status.as_ref().map_or("", |status| &status.message);
        // The command's error follows at once, and has the cause.
        let is_repeated = phase == "Failed" && self.bars.len() == 1;
        let mut line = format!("{}: {phase}", key.name);
        if !message.is_empty() && !is_repeated {
            line.extend([": ", message]);
        }
        if let Some(bar) = self.bars.get(key) {
            bar.set_message(line.clone());
            if is_terminal(object) {
                bar.finish_and_clear();
            }
        }
        let stage = match tasks_of(object) {
            // An array may be queued again after each task, so it is reported in tenths instead.
            Some(tasks) => (10 * u64::from(tasks.queued + tasks.running) / u64::from(tasks.total.max(1))).to_string(),
            // A start can take minutes, so each of its steps is reported, but not each change of a count.
            None if phase == "Starting" => line.replace(|letter: char| letter.is_ascii_digit(), ""),
            None => phase.to_owned(),
        };
        let is_new = self.reported.borrow_mut().insert(key.clone(), stage.clone()) != Some(stage);
        if let Some(held_back) = self.held_back.as_ref().filter(|_| is_terminal(object)) {
            held_back.set(Some(line));
        } else if is_terminal(object) || (!self.has_terminal && is_new) {
            self.above(|| out.note(&line));
        }
    }

    /// Writes a part of a log to stdout.
    pub fn write(&self, bytes: &[u8], out: &Out) -> anyhow::Result<()> {
        let Some(last) = bytes.last() else { return Ok(()) };
        // Behind a pipe, as to `tee`, the log reaches the terminal at a time that is unknown here.
        let hides = *last != b'\n' || !std::io::stdout().is_terminal();
        if hides {
            self.hide();
        }
        self.all.suspend(|| out.bytes(bytes))?;
        self.is_within_line.set(*last != b'\n');
        if !hides && self.has_terminal && self.all.is_hidden() {
            self.all.set_draw_target(ProgressDrawTarget::stderr());
            for bar in self.bars.values().filter(|bar| !bar.is_finished()) {
                bar.enable_steady_tick(progress::TICK);
            }
        }
        Ok(())
    }

    /// Prints whole lines without disturbing the status lines or the log.
    pub fn above<T>(&self, print: impl FnOnce() -> T) -> T {
        if self.is_within_line.take() && self.has_terminal {
            print_error_line!();
        }
        self.all.suspend(print)
    }

    fn hide(&self) {
        if self.all.is_hidden() {
            return;
        }
        // The thread of a spinner could draw it again between the next two steps.
        self.bars.values().for_each(ProgressBar::disable_steady_tick);
        // It does not matter if the terminal can't be cleared.
        let _ = self.all.clear();
        self.all.set_draw_target(ProgressDrawTarget::hidden());
    }

    /// Removes the status lines for good, and leaves the cursor at the start of a line.
    pub fn clear(&self) {
        self.bars.values().for_each(ProgressBar::finish_and_clear);
        self.hide();
        self.above(|| ());
    }
}
