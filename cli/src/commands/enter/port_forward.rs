//! `tidewater port-forward`: forwards local ports to the attempt that is running at the time of each connection.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::num::NonZeroU16;
use std::time::Duration;

use protocol::ids::WorkloadKey;
use protocol::relay::relay;
use tidewater_client::{Client, ClientError};
use tokio::net::{TcpListener, TcpStream};

use super::WorkloadArg;
use crate::accept::accept_each;
use crate::args::Global;
use crate::exit::Failure;
use crate::render::Out;
use crate::render::workload::{is_terminal, phase_of};
use crate::server::{PATIENCE_TO_READ, connect};
use crate::shutdown::ShutdownSignal;

/// The maximum number of simultaneous connections of one port. Others have to wait.
const MAX_CONNECTIONS: usize = 32;
/// The time that the far end may be silent after the local one has closed its side.
pub(super) const LINGER: Duration = Duration::from_secs(60);
/// The pause after a connection that could not be accepted, or a server that could not be reached.
const PAUSE: Duration = Duration::from_secs(1);

/// Arguments of `tidewater port-forward`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
It listens on 127.0.0.1 until Ctrl-C or until the workload has ended, and goes on with each new attempt. Everybody on this machine \
can reach the ports. Only the workload's submitter and admins may do this.

Examples:
  tidewater port-forward notebook 8888
  tidewater port-forward train 16006:6006 :8000 --worker 0")]
pub struct Args {
    /// The workload, as NAME or NAMESPACE/NAME
    #[arg(value_name = "NAME")]
    workload: WorkloadArg,
    /// PORT, LOCAL:PORT, or :PORT for any free local port
    #[arg(required = true, value_name = "[LOCAL:]PORT", value_parser = ports)]
    ports: Vec<(u16, u16)>,
    /// The worker, from 0, as for `logs` [default: Ray's head, Spark's driver or the first member]
    #[arg(long, value_name = "N")]
    worker: Option<u32>,
}

fn ports(text: &str) -> Result<(u16, u16), &'static str> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { Ok(0) } else { local.parse() };
    let both = local.ok().zip(remote.parse().ok().map(NonZeroU16::get));
    both.ok_or("write PORT, LOCAL:PORT or :PORT, with numbers from 1 to 65535")
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let key = args.workload.key(global)?;
    let client = connect(global, PATIENCE_TO_READ)?;
    let forwarder = Forwarder { client, key, worker: args.worker, out, last_problem: RefCell::default() };
    let mut listeners = vec![];
    for (local, remote) in args.ports {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local)).await.map_err(|cause| {
            Failure::input(format!("can't listen on 127.0.0.1:{local}: {cause} (write :{remote} to use any free port)"))
        })?;
        listeners.push((listener, remote));
    }
    Box::pin(forwarder.check(listeners[0].1)).await?;
    let mut signal = ShutdownSignal::new()?;
    for (listener, remote) in &listeners {
        out.print(&format!("{} -> {remote}\n", listener.local_addr()?))?;
    }
    let serving =
        futures_util::future::join_all(listeners.iter().map(|(listener, remote)| forwarder.serve(listener, *remote)));
    tokio::select! {
        ended = Box::pin(forwarder.until_ended()) => ended,
        _ = serving => Ok(()),
        () = signal.wait() => Ok(()),
    }
}

struct Forwarder<'a> {
    client: Client,
    key: WorkloadKey,
    worker: Option<u32>,
    out: &'a Out,
    last_problem: RefCell<String>,
}

impl Forwarder<'_> {
    /// Fails for what waiting won't cure. A server in the job may still be starting.
    async fn check(&self, port: u16) -> anyhow::Result<()> {
        match self.client.connect_port(&self.key, self.worker, port).await {
            Err(ClientError::Refused { status, .. }) if status.code == 409 => {
                anyhow::ensure!(!is_terminal(&self.client.get(&self.key).await?), Failure::Workload(status.message));
                self.report(status.message);
            }
            connected => drop(connected?),
        }
        Ok(())
    }

    async fn serve(&self, listener: &TcpListener, port: u16) {
        let report = |problem| self.report(problem);
        accept_each(listener, MAX_CONNECTIONS, PAUSE, |connection| self.forward(connection, port), report).await;
    }

    async fn forward(&self, connection: TcpStream, port: u16) {
        match self.client.connect_port(&self.key, self.worker, port).await {
            Ok(remote) => {
                self.last_problem.take();
                // Either side may close the connection at any time, and the other one notices.
                let _ = relay(connection, remote, LINGER).await;
            }
            Err(error) => self.report(error.to_string()),
        }
    }

    /// Prints a problem, unless it was the last one printed.
    fn report(&self, problem: String) {
        if self.last_problem.replace(problem.clone()) != problem {
            self.out.warn(&problem);
        }
    }

    async fn until_ended(&self) -> anyhow::Result<()> {
        loop {
            match self.client.wait(&self.key).await {
                Ok(ended) => {
                    let message = format!("{} has ended ({})", self.key, phase_of(&ended));
                    anyhow::ensure!(phase_of(&ended) == "Succeeded", Failure::Workload(message));
                    self.out.note(&message);
                    return Ok(());
                }
                Err(error) if super::super::dashboard::may_come_back(&error) => self.report(error.to_string()),
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
