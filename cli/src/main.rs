//! The `tidewater` program. It has all commands for users and, with the feature `server`, all roles of a federation.

/// Prints a line on stdout. Write errors are ignored, because `println!` would panic if nobody
/// reads the output any more, as after `| head`. That would kill a federation and leave its
/// processes behind.
#[cfg(feature = "server")]
macro_rules! print_line {
    ($($line:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stdout(), $($line)*);
    }};
}

/// Prints a line on stderr, and ignores write errors as well.
macro_rules! print_error_line {
    ($($line:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stderr(), $($line)*);
    }};
}

mod accept;
mod agent_status;
mod args;
#[cfg(all(test, feature = "server"))]
mod command_reference;
mod commands;
#[cfg(feature = "server")]
mod demo;
#[cfg(feature = "server")]
mod dev;
mod exit;
mod federation;
mod flag_tips;
#[cfg(feature = "server")]
mod guard;
#[cfg(feature = "server")]
mod install;
mod kubectl;
mod local_http;
mod log_filter;
mod manifest;
mod models;
mod render;
#[cfg(feature = "server")]
mod roles;
mod server;
mod server_feature;
mod shutdown;
mod tool;

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use args::{Cli, Command};

#[cfg(feature = "server")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = Cli::from_command_line();
    // The guard forks processes, so it must run before there is any other thread.
    #[cfg(feature = "server")]
    if let Command::Guard(guard) = cli.command {
        return guard::run(guard);
    }
    set_up_logging(&cli.command);
    let out = render::Out::new(&cli.global);
    let ended = commands::runtime(&cli.command).and_then(|runtime| runtime.block_on(commands::run(cli, out.clone())));
    exit::report(ended, &out)
}

/// The log filter if RUST_LOG is not set: errors, problems of sign-in, leader elections, and which workload tokens are
/// issued.
const DEFAULT_LOG_FILTER: &str =
    "error,access=warn,api::sign_in=warn,agent::kube::leadership=info,coordinator::identity::workload_tokens=info";

/// The events of the federation (docs/reference/failures.md), which a coordinator logs as well.
const EVENTS: &str = "coordinator::run::event_log=info";

/// The state of the connections to coordinators, which an agent logs as well.
const CONNECTIONS: &str = "agent::run::health=info";

/// Writes logs to stderr, filtered by RUST_LOG.
fn set_up_logging(command: &Command) {
    let default = match command {
        Command::Coordinator(_) => format!("{DEFAULT_LOG_FILTER},{EVENTS}"),
        Command::Agent(_) => format!("{DEFAULT_LOG_FILTER},{CONNECTIONS}"),
        _ => DEFAULT_LOG_FILTER.to_owned(),
    };
    let chosen = std::env::var(EnvFilter::DEFAULT_ENV).ok();
    let chosen = chosen.and_then(|filter| EnvFilter::try_new(log_filter::with_targets(&filter)).ok());
    let filter = chosen.unwrap_or_else(|| log_filter::with_targets(&default).into());
    let colour = std::io::IsTerminal::is_terminal(&std::io::stderr());
    // The default has the same format, and takes a sixth of the time of a line.
    let time: fn(&mut Writer<'_>) -> std::fmt::Result =
        |line| write!(line, "{}", humantime::format_rfc3339_micros(SystemTime::now().max(UNIX_EPOCH)));
    let writer = cfg_select! {
        feature = "server" => || coordinator::run::LogWriter,
        _ => std::io::stderr,
    };
    let lines = tracing_subscriber::fmt::layer().with_timer(time).with_ansi(colour).with_writer(writer);
    // By default, lines that can't be written are reported on stderr, which may be what failed and
    // would then panic.
    tracing_subscriber::registry().with(filter).with(lines.log_internal_errors(false)).init();
}
