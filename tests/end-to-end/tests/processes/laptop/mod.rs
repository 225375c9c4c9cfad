//! An engineer's day: local code, commands in running jobs, the CLI and the Python package. The tests are shell
//! scripts, as users would type them.

pub mod code;
pub mod daily;
pub mod enter;
pub mod logs;
pub mod pods;
pub mod python;
pub mod reruns;
pub mod setup;
pub mod ssh;
pub mod uploads;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use super::environment::{MARK, TIMEOUT, TestEnvironment};
use super::program::{Program, tidewater};

/// Functions for the scripts.
const PRELUDE: &str = r#"
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
same() { [ "$1" = "$2" ] || { echo "expected \"$2\", got \"$1\"" >&2; return 1; }; }
has() { [[ $1 == *"$2"* ]] || { echo "\"$2\" is missing in \"$1\"" >&2; return 1; }; }
# fails CODE WORDS COMMAND...
fails() { local said code=0; said=$("${@:3}" 2>&1) || code=$?; has "$said" "$2" && same "$code" "$1"; }
eventually() { local end=$((SECONDS + 90)); until "$@"; do [ $SECONDS -lt $end ] || { echo "never true: $*" >&2; return 1; }; sleep 0.2; done; }
prints() { [[ $("${@:2}" 2>&1) == *"$1"* ]]; }
# as_user NAME ARGUMENTS... uses the token in NAME.token
as_user() { TIDEWATER_TOKEN=$(cat "$1.token") tidewater "${@:2}"; }
submit() { tidewater submit --env "$MARKED" "$@"; }
"#;

/// A machine with the CLI.
#[derive(Clone)]
pub struct Laptop<'a> {
    test_env: &'a TestEnvironment,
    variables: Vec<(&'static str, String)>,
    patience: Duration,
}

impl<'a> Laptop<'a> {
    /// Returns one that uses these servers.
    pub fn of(test_env: &'a TestEnvironment, servers: &[String]) -> Self {
        let program = tidewater();
        let folder = program.parent().unwrap_or(&program).display();
        let variables = vec![
            ("PATH", format!("{folder}:{}", std::env::var("PATH").unwrap_or_default())),
            ("TIDEWATER_SERVER", servers.join(",")),
            ("MARKED", format!("{MARK}={}", test_env.mark())),
            ("REPOSITORY", format!("{}/../..", env!("CARGO_MANIFEST_DIR"))),
        ];
        Self { test_env, variables, patience: 2 * TIMEOUT }
    }

    /// Sets a variable.
    pub fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.variables.push((name, value.to_string()));
        self
    }

    /// Makes kubectl available as `$KUBECTL`.
    pub fn with_kubectl(self, command: &Command) -> Self {
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        self.with("KUBECTL", Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" "))
    }

    /// Starts a script in the test's folder.
    pub fn start(&self, script: &str) -> anyhow::Result<Program> {
        let mut command = Command::new("bash");
        for (name, value) in self.test_env.command(&[]).get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.envs(self.variables.clone()).current_dir(self.test_env.path(""));
        command.args(["-Eeuo", "pipefail", "-c", &format!("{PRELUDE}{script}")]);
        Program::start("script", command, Path::new(&self.test_env.path("tmp")))
    }

    /// Runs a script, which must succeed, and returns its output.
    pub fn run(&self, script: &str) -> anyhow::Result<String> {
        self.finish(self.start(script)?)
    }

    fn finish(&self, mut script: Program) -> anyhow::Result<String> {
        let status = script.until_ended(self.patience).with_context(|| script.out() + &script.err())?;
        ensure!(status.success(), "{}{}", script.out(), script.err());
        Ok(script.out())
    }
}
