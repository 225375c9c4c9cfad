//! Tips for flags that people know from other schedulers. By spelling alone, clap would answer `--time` with `--timeout`,
//! and `--nodes` with `--code`.

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Replaces the suggestions for an unknown flag of a command that submits.
pub fn improve(mut error: clap::Error) -> clap::Error {
    let usage = error.get(ContextKind::Usage).map(ToString::to_string).unwrap_or_default();
    let submits = usage.split_whitespace().any(|word| ["submit", "shell", "rerun"].contains(&word));
    if submits
        && error.kind() == ErrorKind::UnknownArgument
        && let Some(tip) = error.get(ContextKind::InvalidArg).and_then(|flag| tip_for(&flag.to_string()))
    {
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn tip_for(flag: &str) -> Option<&'static str> {
    Some(match flag {
        "--time" | "--walltime" | "-t" => "--time-limit limits the run time",
        "--nodes" | "--num-nodes" | "--nnodes" | "--ntasks" | "--replicas" | "--workers" | "-N" => {
            "--count sets the number of members"
        }
        "--gres" | "--gpus-per-node" | "--num-gpus" => "--gpus sets the GPUs of each member, and --gpu their model",
        "--cpus-per-task" => "--cpu sets the cores of each member",
        "--partition" | "--queue" | "--account" | "--project" | "-p" => "--pool chooses the quota and the queue",
        "--dependency" | "--after" => "--depends-on waits for the success of a workload, and --after-any for its end",
        "--export" | "-e" => "--env sets a variable, and --env-file reads several",
        "--requirements" | "--pip" => "--setup 'pip install -r requirements.txt' installs packages",
        "--secret" => "spec.secrets in a file gives a workload a Secret (docs/tasks/secrets-and-tokens.md)",
        _ => return None,
    })
}
