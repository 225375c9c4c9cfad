//! Turns cargo's messages into jobs: whole test programs, or single tests of them.

use std::ffi::OsStr;
use std::io::BufRead;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::classes::{self, Class, SHARED};

/// A test program.
#[derive(Debug, Clone)]
pub struct Program {
    /// `PACKAGE/TARGET`, or `PACKAGE` for the unit tests of a library.
    pub name: String,
    pub path: PathBuf,
    /// The folder of its package, from which tests read files.
    folder: PathBuf,
}

/// One run of a test program.
#[derive(Debug)]
pub struct Job {
    pub program: Program,
    pub class: Class,
    pub selection: Selection,
}

/// The tests of a program that a job runs.
#[derive(Debug)]
pub enum Selection {
    All,
    One(String),
    /// All tests with the label [`SHARED`].
    Shared,
}

/// Reads cargo's messages, and returns the jobs in the order in which they should start.
///
/// # Errors
/// The messages can't be parsed, the build has failed, or a program can't list its tests.
pub fn of_build(messages: impl BufRead) -> anyhow::Result<Vec<Job>> {
    let mut programs = vec![];
    for line in messages.lines() {
        let message: Value = serde_json::from_str(&line?).context("standard input is not what cargo prints as JSON")?;
        ensure!(message["success"] != false, "the build has failed");
        if let Some(path) = message["executable"].as_str().filter(|_| message["profile"]["test"] == true) {
            programs.push(Program::of(&message, path).with_context(|| format!("cargo's message about {path}"))?);
        }
    }
    programs.sort_by(|one, other| one.name.cmp(&other.name));
    let mut numbered = vec![];
    for program in programs {
        numbered.extend(program.jobs()?.into_iter().enumerate());
    }
    // Programs list their longest tests first. Heavy tests go before all others, because they run one at a time.
    numbered.sort_by_key(|(number, job)| (job.class.load, *number));
    Ok(numbered.into_iter().map(|(_, job)| job).collect())
}

impl Job {
    /// Returns its name in the report.
    pub fn name(&self) -> String {
        match &self.selection {
            Selection::All => self.program.name.clone(),
            Selection::One(test) => format!("{} {test}", self.program.name),
            Selection::Shared => format!("{} [{SHARED}]", self.program.name),
        }
    }
}

impl Program {
    fn of(message: &Value, path: &str) -> anyhow::Result<Self> {
        let manifest = message["manifest_path"].as_str().context("it has no manifest_path")?;
        let folder = Path::new(manifest).parent().context("a manifest lies in a folder")?;
        let package = package_name(message["package_id"].as_str().context("it has no package_id")?);
        let target = message["target"]["name"].as_str().context("its target has no name")?;
        let name = match message["target"]["kind"][0].as_str() {
            Some("test" | "bin") => format!("{package}/{target}"),
            _ => package.to_owned(),
        };
        Ok(Self { name, path: path.into(), folder: folder.into() })
    }

    fn jobs(self) -> anyhow::Result<Vec<Job>> {
        let class = classes::of_program(&self.name);
        if !classes::is_split(&self.name) {
            return Ok(vec![Job { program: self, class, selection: Selection::All }]);
        }
        let job = |class, selection| Job { program: self.clone(), class, selection };
        let mut shared = None;
        let mut jobs = vec![];
        for line in self.list()?.lines() {
            let Some(test) = line.strip_suffix(": test") else { continue };
            match test.strip_prefix('[').and_then(|test| test.split_once("] ")) {
                None => jobs.push(job(class, Selection::One(test.to_owned()))),
                Some((SHARED, _)) => shared = classes::of_label(SHARED),
                Some((label, test)) => {
                    let class =
                        classes::of_label(label).with_context(|| format!("{test} has the unknown label {label}"))?;
                    jobs.push(job(class, Selection::One(test.to_owned())));
                }
            }
        }
        if let Some(class) = shared {
            jobs.insert(0, job(class, Selection::Shared));
        }
        ensure!(!jobs.is_empty(), "{} lists no tests", self.name);
        Ok(jobs)
    }

    fn list(&self) -> anyhow::Result<String> {
        let listed = self.command(&[]).arg("--list").output().with_context(|| self.path.display().to_string())?;
        ensure!(listed.status.success(), "{} --list: {}", self.name, String::from_utf8_lossy(&listed.stderr));
        Ok(String::from_utf8_lossy(&listed.stdout).into_owned())
    }

    /// Returns a command that runs the program as cargo would, behind the words of `wrapper`.
    pub fn command(&self, wrapper: &[&str]) -> Command {
        let mut words = wrapper.iter().map(OsStr::new).chain([self.path.as_os_str()]);
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).current_dir(&self.folder).env("CARGO_MANIFEST_DIR", &self.folder).stdin(Stdio::null());
        // Otherwise each test of processes would ask cargo whether the product is up to date.
        command.env("TIDEWATER_TEST_IS_BUILT", "1");
        command
    }

    /// Returns true if it uses libtest's `main`, which alone can print durations.
    pub fn is_libtest(&self) -> bool {
        let help = self.command(&[]).arg("--help").output();
        help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--report-time"))
    }
}

/// Returns the name in `URL#NAME@VERSION`. Cargo writes `URL/NAME#VERSION` if the folder has that name.
fn package_name(id: &str) -> &str {
    let (url, fragment) = id.rsplit_once('#').unwrap_or((id, ""));
    fragment.split_once('@').map_or_else(|| url.rsplit('/').next().unwrap_or(url), |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn package_name_is_read_from_both_forms() {
        assert_eq!(package_name("path+file:///a/coordinator/engine#0.4.0"), "engine");
        assert_eq!(package_name("path+file:///a/coordinator/engine/state#engine-state@0.4.0"), "engine-state");
    }
}
