//! The names of workloads on the command line, which the server may complete.

use std::path::Path;
use std::str::FromStr;

use protocol::ids::{BadName, WorkloadName};
use tidewater_client::{Entry, NamePrefix};

/// The extensions of files that an interpreter runs.
const SCRIPTS: [&str; 5] = ["py", "sh", "jar", "R", "jl"];

/// A name, or with a dash at its end, the start of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NameArg {
    Exact(WorkloadName),
    Prefix(NamePrefix),
}

impl FromStr for NameArg {
    type Err = BadName;
    fn from_str(text: &str) -> Result<Self, BadName> {
        if text.ends_with('-') { NamePrefix::new(text).map(Self::Prefix) } else { text.parse().map(Self::Exact) }
    }
}

impl NameArg {
    /// Returns the start of a name that resembles any text.
    pub fn generated(text: &str) -> Self {
        Self::Prefix(NamePrefix::resembling(text))
    }

    /// Names a workload after its script, or else its program.
    pub fn of_command(command: &[String]) -> Self {
        let paths = || command.iter().flat_map(|word| word.split_whitespace()).map(Path::new);
        let script = paths().find(|path| path.extension().is_some_and(|own| SCRIPTS.iter().any(|known| own == *known)));
        Self::generated(&script.or(paths().next()).and_then(Path::file_stem).unwrap_or_default().to_string_lossy())
    }

    pub fn apply(&self, entry: &mut Entry) {
        match self {
            Self::Exact(name) => (entry.workload.metadata.name, entry.prefix) = (name.clone(), None),
            Self::Prefix(prefix) => entry.prefix = Some(prefix.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_name_follows_the_script() {
        for (command, prefix) in [
            (&["python", "-u", "src/Train_Model.py"][..], "train-model-"),
            (&["/usr/bin/nvidia-smi"], "nvidia-smi-"),
            (&["python eval.py --fast"], "eval-"),
            (&["模型"], "job-"),
        ] {
            let words: Vec<String> = command.iter().map(|word| (*word).to_owned()).collect();
            assert_eq!(Ok(NameArg::of_command(&words)), prefix.parse());
        }
    }
}
