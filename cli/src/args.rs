//! The definition of the command line and its help. The arguments of each command are in the
//! command's file.

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use protocol::ids::Namespace;
use protocol::resources::Span;
use tidewater_client::default_namespace;

use crate::server_feature::server_args;
use crate::{commands, exit};

/// Tidewater makes many Kubernetes clusters work as one pool of GPUs.
#[derive(Debug, Parser)]
#[command(name = "tidewater", version, max_term_width = 110, disable_help_subcommand = true)]
pub struct Cli {
    /// Options of all commands.
    #[command(flatten)]
    pub global: Global,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// Options of all commands.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// The coordinator's URL, or several separated by commas [default: the server in the kubeconfig
    /// that TIDEWATER_KUBECONFIG names, or that of `tidewater dev` or `tidewater install`]
    #[arg(long, global = true, env = "TIDEWATER_SERVER", hide_env_values = true, value_name = "URL")]
    pub server: Option<String>,
    /// A file with your token; TIDEWATER_TOKEN has the token itself [default: that of `tidewater
    /// login`, or the kubeconfig's credentials]
    #[arg(long, global = true, env = "TIDEWATER_API_TOKEN_FILE", hide_env_values = true, value_name = "FILE")]
    pub token_file: Option<std::path::PathBuf>,
    /// The CA of the coordinator's certificate [default: the kubeconfig's, or this machine's]
    #[arg(long, global = true, env = "TIDEWATER_CA_FILE", hide_env_values = true, value_name = "FILE")]
    pub ca_file: Option<std::path::PathBuf>,
    /// The namespace [default: the manifest's, or else `default`]
    #[arg(long, short, global = true, value_name = "NAME")]
    pub namespace: Option<Namespace>,
    /// Output format: table, wide (more columns), json or yaml (objects of the API), name, or csv (usage, past capacity)
    #[arg(long, short, global = true, value_enum, default_value_t = Format::Table, value_name = "FORMAT")]
    #[arg(hide_possible_values = true)]
    pub output: Format,
    /// Disable colours; by default they are used on terminals (see NO_COLOR and CLICOLOR_FORCE)
    #[arg(long, global = true)]
    pub no_color: bool,
    /// Stop this command after this time, such as 90s or 10m, with exit code 124; workloads continue
    #[arg(long, global = true, value_name = "TIME")]
    pub timeout: Option<Span>,
    /// How long to retry while the server does not respond [default: 3s for reads, 20s for changes]
    #[arg(long, global = true, value_name = "TIME")]
    pub retry_for: Option<Span>,
}

impl Global {
    /// Returns the namespace option, or `default`.
    pub fn namespace(&self) -> Namespace {
        self.namespace.clone().unwrap_or_else(default_namespace)
    }
}

/// An output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// A table for people
    Table,
    /// A table with more columns
    Wide,
    /// Objects of the API as JSON
    Json,
    /// Objects of the API as YAML
    Yaml,
    /// The names of workloads, one on each line
    Name,
    /// A table for spreadsheets
    Csv,
}

/// All commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Submit workloads from manifests or from the command line
    Submit(Box<commands::submit::Args>),
    /// List workloads or clusters, or show single ones
    Get(commands::get::Args),
    /// Show the details of a workload: placement, attempts, timeline
    Describe(commands::describe::Args),
    /// Explain why a workload is queued, or why it runs where it does
    Why(commands::why::Args),
    /// Predict when a workload will start, and what that depends on
    Forecast(commands::forecast::Args),
    /// Print the logs of a workload
    Logs(commands::logs::Args),
    /// Wait until workloads have ended, or until they run
    Wait(commands::wait_for::Args),
    /// Submit an ended workload again, or rerun the failed tasks of an array
    Rerun(Box<commands::rerun::Args>),
    /// Queue for resources, open a terminal there, and free them on exit
    Shell(Box<commands::enter::shell::Args>),
    /// Run a command in a running workload
    Exec(commands::enter::exec::Args),
    /// Reach a running workload with ssh, rsync or an editor
    Ssh(commands::enter::ssh::Args),
    /// Copy files to or from a running workload
    Cp(commands::enter::copy::Args),
    /// Make ports of a running workload available on this machine
    PortForward(commands::enter::port_forward::Args),
    /// Open the Ray dashboard or Spark UI of a workload on this machine
    Dashboard(commands::dashboard::Args),
    /// Keep workloads in the queue, and stop those that run
    Hold(commands::hold::Args),
    /// Let workloads run that are on hold or suspended
    Release(commands::hold::Args),
    /// Cancel workloads and keep their records
    Cancel(commands::cancel::Args),
    /// Cancel workloads and delete their records
    Delete(commands::delete::Args),
    /// Declare that an attempt which no agent can see any more is gone
    Forget(commands::forget::Args),
    /// List the tasks of an array
    Tasks(commands::tasks::Args),
    /// Show free GPUs by cluster and model, now or in the past, and whether a gang would fit
    Capacity(commands::capacity::Args),
    /// Show the GPU-hours that were used, what they cost, and how long workloads waited
    Usage(commands::usage::Args),
    /// Show how much of each budget is used
    Budgets,
    /// Show who holds idle GPUs, or how each GPU of a workload has worked
    Top(commands::top::Args),
    /// Simulate changes of the fleet, the pools or the queue
    Whatif(Box<commands::whatif::Args>),
    /// List clusters, or the nodes of one
    Clusters(commands::clusters::Args),
    /// Take clusters out of service and back: cordon, drain, uncordon, remove
    Cluster(commands::cluster::Args),
    /// List the nodes of the fleet, or cordon, drain and uncordon single ones
    Nodes(commands::nodes::Args),
    /// Show resource pools with their entitlement, usage and demand
    Pools(commands::pools::Args),
    /// Create, update or delete pools and ownership rules
    Pool(commands::pool::Args),
    /// List, create, update or delete data locations
    Data(commands::data::Args),
    /// List the kinds of jobs that can be submitted, and check, add or delete definitions
    Kinds(commands::kinds::Args),
    /// Show the releases of the coordinators, and finish an upgrade
    Upgrade(commands::upgrade::Args),
    /// Find faults of an installation, and print their remedies
    Doctor(commands::doctor::Args),
    /// Show or set how long ended workloads are kept
    Retention(commands::retention::Args),
    /// Make the certificates of a stolen key useless
    Revoke(commands::revoke::Args),
    /// Sign in with a browser or a device code
    Login(commands::login::Args),
    /// Sign out
    Logout,
    /// Show your user, groups and bindings
    Whoami,
    /// Ask whether you may do something
    Auth(commands::auth::Args),
    /// Create, list or revoke tokens for automation
    Token(commands::token::Args),
    /// List, create, update or delete access bindings, and set up sign-in
    Access(commands::access::Args),
    /// Search the audit log
    Audit(commands::audit::Args),
    /// Print your token, as the exec plugin of a kubeconfig
    Credential,
    /// Install or upgrade the coordinators in a Kubernetes cluster
    Install(server_args!(crate::install::coordinators::Args)),
    /// Add a Kubernetes cluster to the federation, or upgrade its agent
    Join(server_args!(crate::install::join::Args)),
    /// Remove Tidewater from a Kubernetes cluster
    Uninstall(server_args!(crate::install::uninstall::Args)),
    /// Save all data of the coordinators to a file
    Backup(server_args!(commands::backup::Args)),
    /// Create the data directory of a new coordinator from a backup
    Restore(server_args!(commands::restore::Args)),
    /// List workloads in doubt after a restore, and resume them
    Resume(commands::resume::Args),
    /// Start an embedded federation on this machine
    Dev(server_args!(crate::dev::Args)),
    /// Start a federation and run the example workloads on it
    Demo(server_args!(crate::demo::Args)),
    /// Replay a trace with the planner and with other policies
    Replay(server_args!(commands::replay::Args)),
    /// Run a replica of the control plane
    Coordinator(server_args!(crate::roles::coordinator::Args)),
    /// Run the agent of a member cluster
    Agent(server_args!(crate::roles::agent::Args)),
    /// Report the GPUs of this node to the agent of its cluster
    Node(server_args!(crate::roles::node::Args)),
    /// Create the certificate of a replica, an agent or a node
    Identity(server_args!(crate::roles::identity::Args)),
    /// Print a completion script for a shell
    Completions(commands::completions::Args),
    /// Supervise an attempt
    #[command(hide = true)]
    Guard(server_args!(crate::guard::Args)),
}

/// The groups of commands in the help, in their order.
pub const GROUPS: &[(&str, &[&str])] = &[
    (
        "Workloads",
        &[
            "submit", "get", "describe", "why", "forecast", "logs", "wait", "rerun", "hold", "release", "cancel",
            "delete", "forget",
        ],
    ),
    ("Inside a workload", &["shell", "exec", "ssh", "cp", "port-forward", "dashboard"]),
    ("Arrays", &["tasks"]),
    (
        "The fleet",
        &[
            "capacity",
            "whatif",
            "clusters",
            "cluster",
            "nodes",
            "pools",
            "pool",
            "data",
            "kinds",
            "upgrade",
            "retention",
            "revoke",
            "doctor",
        ],
    ),
    ("Usage and cost", &["usage", "budgets", "top"]),
    ("Access", &["login", "logout", "whoami", "auth", "token", "access", "audit", "credential"]),
    ("Installation", &["install", "join", "uninstall"]),
    ("Backups", &["backup", "restore", "resume"]),
    ("Try it", &["demo", "dev", "replay"]),
    ("Roles", &["coordinator", "agent", "node", "identity"]),
    ("Shell", &["completions"]),
];

const EXAMPLES: &str = "\
Examples:
  tidewater submit -f train.yaml --wait                      submit it and wait until it ends
  tidewater submit --name smoke --gpus 8 --gpu H100 --count 2 --follow -- python train.py
  tidewater submit --code . --gpus 1 -- python train.py      run the code of this directory
  tidewater get -A -w                                        watch every workload
  tidewater why train                                        explain why it waits, by cluster
  tidewater capacity --sku H100 --gang 4 --gpus-per-node 8   would a gang of 4 nodes start now?";

impl Cli {
    /// Parses the command line of this process. Exits for help and version (code 0) and for invalid
    /// usage (code 2).
    pub fn from_command_line() -> Self {
        let matches = command().try_get_matches().unwrap_or_else(|error| crate::flag_tips::improve(error).exit());
        Self::from_arg_matches(&matches).unwrap_or_else(|e| e.exit())
    }

    /// Parses another command line, for tests.
    #[cfg(test)]
    pub fn from_texts(texts: &[&str]) -> Result<Self, clap::Error> {
        Self::from_arg_matches(&command().try_get_matches_from(texts.iter())?)
    }
}

/// Returns the definition of the command line, with grouped commands in its help.
pub fn command() -> clap::Command {
    let command = Cli::command();
    let groups = groups(&command);
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} tidewater COMMAND [ARGUMENTS] [OPTIONS]\n\n{groups}Options:\n{{options}}\n\n{EXAMPLES}\n\n{}\n\n\
         Run `tidewater COMMAND --help` for more about a command.\n",
        exit::HELP
    ))
}

/// Returns the list of visible commands by group.
fn groups(command: &clap::Command) -> String {
    let mut text = String::new();
    for (heading, names) in GROUPS {
        text.push_str(&format!("{heading}:\n"));
        for name in *names {
            let about = command.find_subcommand(name).and_then(|c| c.get_about()).map(ToString::to_string);
            text.push_str(&format!("  {name:<13}{}\n", about.unwrap_or_default()));
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        command().debug_assert();
    }

    #[test]
    fn help_groups_match_visible_commands() {
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        let definition = Cli::command();
        let mut visible: Vec<&str> =
            definition.get_subcommands().filter(|c| !c.is_hide_set()).map(clap::Command::get_name).collect();
        grouped.sort_unstable();
        visible.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    #[cfg(feature = "server")]
    fn identity_requires_either_replica_or_cluster() {
        let taken =
            |whose: &[&str]| Cli::from_texts(&[&["tidewater", "identity", "--ca", "ca"], whose].concat()).is_ok();
        assert!(taken(&["--replica", "1"]));
        assert!(taken(&["--cluster", "eu"]));
        assert!(!taken(&[]));
        assert!(!taken(&["--replica", "1", "--cluster", "eu"]));
        assert!(taken(&["--cluster", "eu", "--node", "gpu-1"]));
        assert!(!taken(&["--node", "gpu-1"]));
        assert!(!taken(&["--replica", "1", "--node", "gpu-1"]));
    }

    #[test]
    fn global_options_may_follow_subcommand() {
        let cli = Cli::from_texts(&["tidewater", "get", "-n", "vision", "-o", "wide", "--timeout", "5m"]).unwrap();
        assert_eq!(cli.global.namespace().as_str(), "vision");
        assert_eq!(cli.global.output, Format::Wide);
        assert_eq!(cli.global.timeout, Some(Span(300_000)));
    }
}
