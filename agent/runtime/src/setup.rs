//! Runs `spec.setup` before a member's command. Both run in one shell process, so that the command gets the variables
//! that the setup exports, such as those of an activated virtual environment.

use protocol::failure::SETUP_FAILED;

/// People write `source`, which only bash has. Small images have only sh.
const BEST_SHELL: &str = r#"command -v bash >/dev/null && exec bash "$@"; exec sh "$@""#;

/// Returns the words to put before a member's command.
pub fn command_prefix(setup: &str) -> Vec<String> {
    // The command moves into variables, because scripts that the setup sources would take it for their arguments. A setup
    // that calls `exit 0` fails too: otherwise the member would succeed without having run its command. All its output goes
    // to one stream, because a container runtime may log a line of stdout after a later one of stderr.
    let script = format!(
        r#"tidewater_script=$1 tidewater_folder=$PWD tidewater_command=exec; shift
while [ $# != 0 ]; do eval "tidewater_$#=\$1"; tidewater_command="$tidewater_command \"\$tidewater_$#\""; shift; done
trap 'code=$?; {{ set +x; }} 2>/dev/null; [ $code != 0 ] || {{ code=1; echo "error: the setup must not call exit" >&2; }}
echo "{SETUP_FAILED} with exit code $code" >&2; exit $code' EXIT
set -e; eval "$tidewater_script" >&2; cd "$tidewater_folder"; trap - EXIT
eval "$tidewater_command""#
    );
    ["sh", "-c", BEST_SHELL, "sh", "-c", &script, "setup", setup].map(str::to_owned).into()
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Output};

    use protocol::failure::is_of_setup;

    use super::*;

    /// Runs a setup with the preferred shell, and with plain sh.
    fn run(setup: &str, command: &str) -> [Output; 2] {
        let words = command_prefix(setup);
        [1, 4].map(|first| {
            Command::new("sh").args(&words[first..]).args(["sh", "-c", command]).current_dir("/").output().unwrap()
        })
    }

    #[test]
    fn command_gets_the_variables_but_not_the_directory() {
        for output in run("cd /tmp\nexport A=\"$# b\"", "echo $A $PWD; exit 3") {
            assert_eq!((output.status.code(), &output.stdout[..]), (Some(3), &b"0 b /\n"[..]));
            assert_eq!(output.stderr, b"");
        }
    }

    #[test]
    fn shell_adds_nothing_to_the_cause() {
        for output in run("echo cause >&2; eval false", "true") {
            assert_eq!(String::from_utf8_lossy(&output.stderr), format!("cause\n{SETUP_FAILED} with exit code 1\n"));
        }
    }

    #[test]
    fn output_and_failure_share_one_stream() {
        for output in run("echo cause; false", "true") {
            assert_eq!(String::from_utf8_lossy(&output.stderr), format!("cause\n{SETUP_FAILED} with exit code 1\n"));
        }
    }

    #[test]
    fn command_never_runs_after_a_failed_setup() {
        for setup in ["false\ntrue", "false && true", "no-such-program", "exit 0", "set -x; exit 4", "if"] {
            for output in run(setup, "echo ran") {
                assert!(!output.status.success() && output.stdout.is_empty(), "{setup}: {output:?}");
                assert!(is_of_setup(&String::from_utf8_lossy(&output.stderr)), "{setup}: {output:?}");
            }
        }
    }
}
