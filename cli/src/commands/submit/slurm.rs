//! Translates the options of Slurm's `sbatch` for warnings. To a shell, the `#SBATCH` lines of a script are comments, so
//! it would succeed without the resources that they request.

use std::io::Read;
use std::path::Path;

use protocol::workload::{WorkloadSpec, shell_line};

/// Directives come first in a script.
const READ_BYTES: u64 = 64 * 1024;

/// Returns a warning if a workload's command names a local script with `#SBATCH` lines. Its code must still be a path.
pub fn warning(spec: &WorkloadSpec) -> Option<String> {
    let folder =
        Path::new(spec.code.as_deref().unwrap_or_default()).join(spec.working_dir.as_deref().unwrap_or_default());
    let command = &spec.batch.as_ref()?.command;
    // A script may also be one word of a shell's command.
    let mut words = command.iter().flat_map(|word| std::iter::once(word.as_str()).chain(word.split_whitespace()));
    words.find_map(|word| {
        let advice = advice_for_file(&folder.join(word))?;
        Some(format!("the #SBATCH lines of {word} have no effect: {advice} (see docs/tasks/slurm.md)"))
    })
}

/// Says how to submit a script with `#SBATCH` lines that was given as a manifest.
pub fn hint_for_file(path: &Path) -> Option<String> {
    let advice = advice_for_file(path)?;
    let script = path.display();
    Some(format!(
        "{script} is a Slurm script: write `--code . -- bash {script}` instead of -f; {advice} (see docs/tasks/slurm.md)"
    ))
}

fn advice_for_file(path: &Path) -> Option<String> {
    if !path.is_file() {
        return None;
    }
    let mut script = vec![];
    std::fs::File::open(path).ok()?.take(READ_BYTES).read_to_end(&mut script).ok()?;
    Some(advice(&String::from_utf8_lossy(&script))?.replace(char::is_control, " "))
}

fn advice(script: &str) -> Option<String> {
    let options = options(script);
    let mut flags = vec![];
    let mut unknown = vec![];
    for (name, value) in &options {
        match translate(name, value, &options) {
            Some(words) => flags.extend(words),
            None => unknown.push(name.as_str()),
        }
    }
    let mut parts = vec![];
    if !flags.is_empty() {
        parts.push(format!("submit it with {}", shell_line(&flags)));
    }
    if !unknown.is_empty() {
        parts.push(format!("there is no direct equivalent of {}", unknown.join(", ")));
    }
    if script.contains("SLURM_ARRAY_TASK_ID") {
        parts.push("read TIDEWATER_ARRAY_INDEX instead of SLURM_ARRAY_TASK_ID".into());
    }
    (!options.is_empty()).then(|| parts.join("; "))
}

/// Returns the names and values of a script's directives.
fn options(script: &str) -> Vec<(String, String)> {
    let lines = script.lines().filter_map(|line| shlex::split(line.strip_prefix("#SBATCH")?.trim()));
    let mut words = lines.flatten().peekable();
    let mut options = vec![];
    while let Some(word) = words.next() {
        let attached = if word.starts_with("--") { word.split_once('=') } else { word.split_at_checked(2) };
        options.push(match attached.filter(|(_, value)| !value.is_empty()) {
            Some((name, value)) => (name.to_owned(), value.to_owned()),
            None => (word, words.next_if(|next| !next.starts_with('-')).unwrap_or_default()),
        });
    }
    options
}

fn translate(name: &str, value: &str, all: &[(String, String)]) -> Option<Vec<String>> {
    let number = |names: &[&str]| all.iter().rfind(|(name, _)| names.contains(&name.as_str()))?.1.parse::<u32>().ok();
    let nodes = number(&["--nodes", "-N"]).unwrap_or(1).max(1);
    let tasks_per_node =
        number(&["--ntasks-per-node"]).or(number(&["--ntasks", "-n"]).map(|tasks| tasks.div_ceil(nodes)));
    let (flag, value) = match name {
        "--gres" => return gpus(value.strip_prefix("gpu")?.trim_start_matches(':'), 1),
        "--gpus-per-node" => return gpus(value, 1),
        "--gpus" | "-G" => return gpus(value, nodes),
        "--gpus-per-task" => {
            let (model, count) = value.split_once(':').unwrap_or(("", value));
            return gpus(&format!("{model}:{}", tasks_per_node.unwrap_or(1).checked_mul(count.parse().ok()?)?), 1);
        }
        "--dependency" | "-d" if value.starts_with("afterok:") => ("--depends-on", "NAME".to_owned()),
        "--dependency" | "-d" if value.starts_with("afterany:") => ("--after-any", "NAME".to_owned()),
        "--nodes" | "-N" => ("--count", value.parse::<u32>().ok()?.to_string()),
        "--cpus-per-task" | "-c" => {
            ("--cpu", tasks_per_node.unwrap_or(1).checked_mul(value.parse().ok()?)?.to_string())
        }
        "--mem" => ("--memory", memory(value)?),
        "--time" | "-t" => ("--time-limit", time(value)?),
        "--array" | "-a" => ("--array", value.to_owned()),
        "--job-name" | "-J" => ("--name", value.to_lowercase().replace(['_', ' '], "-") + "-"),
        "--partition" | "-p" => ("--pool", value.to_owned()),
        "--chdir" | "-D" => ("--working-dir", value.to_owned()),
        _ => return None,
    };
    Some(vec![flag.to_owned(), value])
}

/// Translates `[MODEL:]COUNT`, which this many nodes share.
fn gpus(value: &str, nodes: u32) -> Option<Vec<String>> {
    let (model, count) = value.split_once(':').unwrap_or(("", value));
    let count: u32 = if count.is_empty() { 1 } else { count.parse().ok()? };
    let mut words = vec!["--gpus".to_owned(), count.div_ceil(nodes).to_string()];
    if !model.is_empty() {
        words.extend(["--gpu".to_owned(), model.to_uppercase()]);
    }
    Some(words)
}

/// Slurm's units are binary, and its default is MiB. An amount of 0 means the whole node.
fn memory(value: &str) -> Option<String> {
    let digits = value.trim_end_matches(char::is_alphabetic);
    let unit = value[digits.len()..].chars().next().unwrap_or('M').to_ascii_uppercase();
    Some(format!("{}{unit}i", digits.parse::<std::num::NonZeroU64>().ok()?))
}

/// Slurm's times begin with minutes, unless they have days or three parts.
fn time(value: &str) -> Option<String> {
    let parts = value.split(['-', ':']).map(|part| part.parse::<u32>().ok()).collect::<Option<Vec<_>>>()?;
    let units = match parts.len() {
        _ if value.contains('-') => "dhms",
        3 => "hms",
        _ => "ms",
    };
    let amounts = parts.iter().zip(units.chars()).filter(|(amount, _)| **amount > 0);
    Some(amounts.map(|(amount, unit)| format!("{amount}{unit}")).collect()).filter(|text: &String| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directives_become_flags() {
        for (directives, flags) in [
            ("--gres=gpu:4 --array=0-3%2 --time=1:00:00", "--gpus 4 --array 0-3%2 --time-limit 1h"),
            ("-N2 -G a100:16 -t 2-12 # two nodes", "--count 2 --gpus 8 --gpu A100 --time-limit 2d12h"),
            ("--mem 32GB -t 1:30 -J My_Job", "--memory 32Gi --time-limit 1m30s --name my-job-"),
            (
                "-c 4 --gpus-per-task=1 -d afterok:7 --exclusive --ntasks-per-node=8",
                "--cpu 32 --gpus 8 --depends-on NAME; there is no direct equivalent of --exclusive, --ntasks-per-node",
            ),
        ] {
            assert_eq!(
                advice(&format!("#!/bin/sh\r\n#SBATCH {directives}\r\n")),
                Some(format!("submit it with {flags}"))
            );
        }
        assert_eq!(advice("##SBATCH --gres=gpu:4\necho $SLURM_ARRAY_TASK_ID\n"), None);
    }
}
