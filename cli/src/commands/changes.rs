//! The flags that describe a new workload, override a file, and correct a rerun.

use std::path::PathBuf;

use protocol::resources::{Cpu, Gpus, Memory, Span};
use protocol::sku::Sku;
use protocol::workload::SpecChanges;

use super::submit::{env_file, text_file};
use crate::exit::Failure;

/// The members of a workload.
#[derive(Debug, clap::Args)]
pub struct Members {
    /// The number of members: batch processes, Ray workers or Spark executors
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    count: Option<u32>,
    /// GPUs per member
    #[arg(long, value_name = "G")]
    gpus: Option<Gpus>,
    /// Accepted GPU models, in order of preference
    #[arg(long, value_name = "MODEL", value_delimiter = ',', value_parser = crate::models::parse)]
    gpu: Vec<Sku>,
    /// CPU cores per member
    #[arg(long, value_name = "CORES")]
    cpu: Option<Cpu>,
    /// Memory per member
    #[arg(long, value_name = "AMOUNT")]
    memory: Option<Memory>,
    /// CPU cores of the Ray head or Spark driver
    #[arg(long, value_name = "CORES")]
    pub head_cpu: Option<Cpu>,
    /// Memory of the Ray head or Spark driver
    #[arg(long, value_name = "AMOUNT")]
    pub head_memory: Option<Memory>,
    /// The container image; ignored by runtimes without containers
    #[arg(long)]
    image: Option<String>,
}

impl Members {
    pub fn changes(&self) -> SpecChanges {
        SpecChanges {
            count: self.count,
            gpus: self.gpus,
            gpu: Some(self.gpu.clone()).filter(|models| !models.is_empty()),
            cpu: self.cpu,
            memory: self.memory,
            head_cpu: self.head_cpu,
            head_memory: self.head_memory,
            image: self.image.clone(),
            ..SpecChanges::default()
        }
    }
}

/// The code, variables and time that a workload's command gets.
#[derive(Debug, clap::Args)]
pub struct Inputs {
    /// Upload this directory, and make it the working directory of every member; untracked files in .gitignore are left out
    #[arg(long, value_name = "DIR")]
    pub code: Option<String>,
    /// A shell command that each member runs first, such as 'pip install -r requirements.txt'
    #[arg(long, value_name = "COMMAND")]
    setup: Option<String>,
    /// An environment variable for all members; without a value, that of your own variable
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = variable)]
    env: Vec<(String, String)>,
    /// A file with a NAME=VALUE on each line; --env wins over it
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Fail the workload, or a task of an array, once it has run for this long, such as 4h or 4:00:00
    #[arg(long, value_name = "TIME")]
    time_limit: Option<Span>,
}

impl Inputs {
    /// Reads the files that the flags name. The code is still a path.
    pub fn changes(&self) -> Result<SpecChanges, Failure> {
        let mut changes = SpecChanges {
            code: self.code.clone(),
            setup: self.setup.clone(),
            time_limit: self.time_limit,
            ..SpecChanges::default()
        };
        for path in &self.env_file {
            changes.env.extend(text_file::read(path, env_file::parse)?);
        }
        changes.env.extend(self.env.iter().cloned());
        Ok(changes)
    }
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some(("", _)) => Err("write NAME=VALUE"),
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => match std::env::var(text) {
            Ok(value) => Ok((text.to_owned(), value)),
            Err(_) => Err("you have no such variable: export it, or write NAME=VALUE"),
        },
    }
}
