//! The commands. Each has a file with its arguments and a `run` function, which sends requests to
//! the server and prints the result. This file starts the async runtime, applies `--timeout` and
//! calls `run`.

pub mod access;
pub mod audit;
pub mod auth;
#[cfg(feature = "server")]
pub mod backup;
pub mod budgets;
pub mod cancel;
pub mod capacity;
mod changes;
pub mod cluster;
pub mod clusters;
pub mod completions;
mod config;
pub mod dashboard;
pub mod data;
pub mod delete;
pub mod describe;
pub mod doctor;
mod drain;
pub mod enter;
pub mod follow;
pub mod forecast;
pub mod forget;
pub mod get;
pub mod hold;
pub mod inline;
pub mod kinds;
pub mod login;
pub mod logs;
pub mod nodes;
pub mod pool;
pub mod pools;
#[cfg(feature = "server")]
pub mod replay;
pub mod rerun;
#[cfg(feature = "server")]
pub mod restore;
pub mod resume;
pub mod retention;
pub mod revoke;
mod selection;
pub mod submit;
pub mod tasks;
pub mod token;
pub mod top;
pub mod upgrade;
pub mod usage;
pub mod wait;
pub mod wait_for;
pub mod whatif;
pub mod why;

use std::fmt::Display;
use std::time::Duration;

use protocol::ids::{WorkloadKey, WorkloadName};
use tidewater_client::{ClientError, Reply};

use crate::args::{Cli, Command, Format, Global};
use crate::exit::Failure;
use crate::render::{Out, progress};
use crate::server_feature::server_run;
#[cfg(feature = "server")]
use crate::{demo, dev, install, roles};

/// Creates the runtime for a command. Long-running roles use all cores. Other commands need one
/// thread and start faster with it. So does the node role, because each thread costs memory on
/// every node.
pub fn runtime(command: &Command) -> anyhow::Result<tokio::runtime::Runtime> {
    use tokio::runtime::Builder;
    let mut builder = match command {
        #[cfg(feature = "server")]
        Command::Coordinator(_) => return Ok(roles::runtime::for_transport()?),
        Command::Dev(_) | Command::Demo(_) | Command::Agent(_) => Builder::new_multi_thread(),
        _ => Builder::new_current_thread(),
    };
    Ok(builder.enable_all().build()?)
}

/// Runs a command with the limit of `--timeout`.
pub async fn run(cli: Cli, out: Out) -> anyhow::Result<()> {
    let awaits_workloads = matches!(cli.command, Command::Submit(_) | Command::Wait(_) | Command::Rerun(_));
    let changes_workloads =
        matches!(cli.command, Command::Cancel(_) | Command::Delete(_) | Command::Hold(_) | Command::Release(_));
    if out.format == Format::Name && !(awaits_workloads || changes_workloads || matches!(cli.command, Command::Get(_)))
    {
        return Err(Failure::input("--output name is for commands that list or change workloads: use json here").into());
    }
    let has_csv =
        matches!(&cli.command, Command::Usage(_)) || matches!(&cli.command, Command::Capacity(args) if args.is_past());
    if out.format == Format::Csv && !has_csv {
        return Err(Failure::input(
            "--output csv is for `usage`, and for `capacity` with --at or --since: use json here",
        )
        .into());
    }
    // A shell applies the limit itself, because it must free its resources then.
    let limit = cli.global.timeout.filter(|_| !matches!(cli.command, Command::Shell(_)));
    let work = Box::pin(dispatch(cli.command, cli.global.clone(), out));
    match limit {
        None => work.await,
        Some(limit) => match tokio::time::timeout(Duration::from_millis(limit.0), work).await {
            Ok(done) => done,
            Err(_) if awaits_workloads => Err(anyhow::Error::new(Failure::TimedOut(limit))
                .context("stopped waiting, but what was submitted continues (--time-limit limits a job's run time)")),
            Err(_) => Err(Failure::TimedOut(limit).into()),
        },
    }
}

async fn dispatch(command: Command, global: Global, out: Out) -> anyhow::Result<()> {
    match command {
        Command::Submit(args) => submit::run(*args, &global, &out).await,
        Command::Get(args) => get::run(args, &global, &out).await,
        Command::Describe(args) => describe::run(args, &global, &out).await,
        Command::Why(args) => why::run(args, &global, &out).await,
        Command::Forecast(args) => forecast::run(args, &global, &out).await,
        Command::Logs(args) => logs::run(args, &global, &out).await,
        Command::Wait(args) => wait_for::run(args, &global, &out).await,
        Command::Shell(args) => Box::pin(enter::shell::run(*args, &global, &out)).await,
        Command::Exec(args) => Box::pin(enter::exec::run(args, &global, &out)).await,
        Command::Ssh(args) => Box::pin(enter::ssh::run(args, &global, &out)).await,
        Command::Cp(args) => Box::pin(enter::copy::run(args, &global, &out)).await,
        Command::PortForward(args) => Box::pin(enter::port_forward::run(args, &global, &out)).await,
        Command::Dashboard(args) => dashboard::run(args, &global, &out).await,
        Command::Hold(args) => hold::hold(args, &global, &out).await,
        Command::Release(args) => hold::release(args, &global, &out).await,
        Command::Cancel(args) => cancel::run(args, &global, &out).await,
        Command::Delete(args) => delete::run(args, &global, &out).await,
        Command::Forget(args) => forget::run(args, &global, &out).await,
        Command::Tasks(args) => tasks::run(args, &global, &out).await,
        Command::Rerun(args) => Box::pin(rerun::run(*args, &global, &out)).await,
        Command::Capacity(args) => capacity::run(args, &global, &out).await,
        Command::Usage(args) => usage::run(args, &global, &out).await,
        Command::Budgets => budgets::run(&global, &out).await,
        Command::Top(args) => top::run(args, &global, &out).await,
        Command::Whatif(args) => whatif::run(*args, &global, &out).await,
        Command::Pools(args) => pools::run(args, &global, &out).await,
        Command::Pool(args) => pool::run(args, &global, &out).await,
        Command::Data(args) => data::run(args, &global, &out).await,
        Command::Kinds(args) => kinds::run(args, &global, &out).await,
        Command::Cluster(args) => cluster::run(args, &global, &out).await,
        Command::Nodes(args) => nodes::run(args, &global, &out).await,
        Command::Clusters(args) => clusters::run(args, &global, &out).await,
        Command::Upgrade(args) => upgrade::run(args, &global, &out).await,
        Command::Doctor(args) => doctor::run(args, &global, &out).await,
        Command::Retention(args) => retention::run(args, &global, &out).await,
        Command::Revoke(args) => revoke::run(args, &global, &out).await,
        Command::Login(args) => login::login(args, &global, &out).await,
        Command::Logout => login::logout(&global, &out).await,
        Command::Credential => login::credential(&global, &out).await,
        Command::Whoami => auth::whoami(&global, &out).await,
        Command::Auth(args) => auth::run(args, &global, &out).await,
        Command::Token(args) => token::run(args, &global, &out).await,
        Command::Access(args) => access::run(args, &global, &out).await,
        Command::Audit(args) => audit::run(args, &global, &out).await,
        Command::Install(args) => server_run!(args => Box::pin(install::coordinators::run(args, &global, &out)).await),
        Command::Join(args) => server_run!(args => Box::pin(install::join::run(args, &global, &out)).await),
        Command::Uninstall(args) => server_run!(args => Box::pin(install::uninstall::run(args, &global, &out)).await),
        Command::Backup(args) => server_run!(args => backup::run(args, &global, &out).await),
        Command::Restore(args) => server_run!(args => restore::run(args, &out)),
        Command::Resume(args) => resume::run(args, &global, &out).await,
        Command::Replay(args) => server_run!(args => replay::run(args, &global, &out)),
        Command::Completions(args) => completions::run(args, &out),
        Command::Dev(args) => server_run!(args => dev::run(args).await),
        Command::Demo(args) => server_run!(args => demo::run(args).await),
        Command::Coordinator(args) => server_run!(args => roles::coordinator::run(args).await),
        Command::Agent(args) => server_run!(args => roles::agent::run(args).await),
        Command::Node(args) => server_run!(args => roles::node::run(args, global.output).await),
        Command::Identity(args) => server_run!(args => roles::identity::run(args).await),
        Command::Guard(_args) => server_run!(_args => unreachable!("main runs a guard before any runtime exists")),
    }
}

/// Returns the key of a workload in the selected namespace.
fn key(name: &WorkloadName, global: &Global) -> WorkloadKey {
    WorkloadKey { namespace: global.namespace(), name: name.clone() }
}

/// Applies an operation to several workloads or clusters, and prints the result of each: for people
/// the text that `done` derives from the response, for programs the response itself. An error does
/// not stop the others; the first one decides the exit code.
async fn each<N: Display, T>(
    kind: &str,
    names: &[N],
    out: &Out,
    act: impl AsyncFn(&N) -> Result<Option<Reply<T>>, ClientError>,
    done: impl Fn(Option<&Reply<T>>) -> &'static str,
) -> anyhow::Result<()> {
    let (mut failed, mut printed) = (None::<anyhow::Error>, false);
    for name in names {
        match progress::with_spinner("waiting for the server", act(name)).await {
            Ok(response) if out.for_people() => out.print(&format!("{kind}/{name} {}\n", done(response.as_ref())))?,
            Ok(_) if out.format == Format::Name => out.print(&format!("{name}\n"))?,
            Ok(None) => {}
            Ok(Some(response)) => {
                if out.format == Format::Yaml && printed {
                    out.print("---\n")?;
                }
                out.object(&response, String::new)?;
                printed = true;
            }
            Err(e) if failed.is_none() => failed = Some(e.into()),
            Err(e) => out.error(&e.to_string()),
        }
    }
    failed.map_or(Ok(()), Err)
}
