//! `tidewater dashboard`: makes the dashboard of a workload available on this machine. Each
//! connection to a local port is forwarded to the attempt that is running at that time, so the
//! address stays valid when a new attempt starts.

mod forward;
mod state;

use std::net::Ipv4Addr;
use std::time::Duration;

use protocol::ids::WorkloadKey;
use protocol::workload::Framework;
use tidewater_client::{Client, DashboardConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::enter::WorkloadArg;
use crate::args::Global;
use crate::exit::Failure;
use crate::render::{Out, progress};
use crate::server::{PATIENCE_TO_READ, connect};
use crate::shutdown::ShutdownSignal;

pub(super) use self::state::may_come_back;

/// The time that a dashboard has to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `tidewater dashboard`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Prints the address of Ray's dashboard or Spark's UI, and forwards connections until Ctrl-C or until the workload has ended. Programs \
can be run through Ray's dashboard. If it requires a token, the token is printed with the address. Everybody on this machine can reach \
the address.")]
pub struct Args {
    /// The workload, as NAME or NAMESPACE/NAME
    #[arg(value_name = "NAME")]
    workload: WorkloadArg,
    /// The local port on 127.0.0.1; 0 chooses a free one
    #[arg(long, default_value_t = 0)]
    port: u16,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let key = args.workload.key(global)?;
    let client = connect(global, PATIENCE_TO_READ)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port)).await;
    let listener = listener.map_err(|cause| {
        Failure::input(format!(
            "can't listen on 127.0.0.1:{}: {cause} (leave --port out to use any free port)",
            args.port
        ))
    })?;
    let address = listener.local_addr()?;
    let mut ended = ShutdownSignal::new()?;
    let connecting = Box::pin(progress::with_spinner("waiting for the dashboard", connect_and_check(&client, &key)));
    let first = tokio::select! {
        first = connecting => first?,
        () = ended.wait() => return Ok(()),
    };
    let forwarder = forward::Forwarder::new(client.clone(), key.clone(), out.clone());
    forwarder.report_attempt(&first);
    // This connection was only made to check the dashboard.
    let attempt = first.attempt;
    drop(first);
    out.print(&format!("http://{address}/\n"))?;
    tokio::select! {
        over = Box::pin(state::until_ended(&client, &key, attempt, out)) => over,
        broken = Box::pin(forwarder.serve(listener)) => broken,
        () = ended.wait() => Ok(()),
    }
}

/// Connects to the dashboard and waits for a response. The connection alone proves little, because
/// the cluster's API server accepts it even if nothing listens behind it.
async fn connect_and_check(client: &Client, key: &WorkloadKey) -> anyhow::Result<DashboardConnection> {
    let mut page = client.dashboard(key).await?;
    let requested = async {
        page.bytes.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await?;
        page.bytes.read(&mut [0; 1]).await
    };
    let problem = match tokio::time::timeout(RESPONSE_TIMEOUT, requested).await {
        Ok(Ok(1)) => return Ok(page),
        Ok(Ok(_)) => "it closes every connection".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {} s", RESPONSE_TIMEOUT.as_secs()),
    };
    let (whose, attempt) = (page_name(&page.framework), page.attempt);
    Err(Failure::Workload(format!("{whose} of attempt {attempt} of {key} does not respond: {problem}")).into())
}

/// Returns the name of a framework's dashboard.
fn page_name(framework: &str) -> &'static str {
    let known = Framework::ALL.into_iter().find(|known| known.to_string() == framework);
    known.and_then(Framework::dashboard_name).unwrap_or("the dashboard")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::args::{Cli, Command};

    #[test]
    fn workload_namespace_prefix_is_optional() {
        let key = |arguments: &[&str]| {
            let cli = Cli::from_texts(&[&["tidewater", "dashboard"], arguments].concat()).ok()?;
            let Command::Dashboard(args) = cli.command else { panic!("another command") };
            Some(args.workload.key(&cli.global).map(|key| key.to_string()).map_err(|e| e.to_string()))
        };
        assert_eq!(key(&["w"]).unwrap().unwrap(), "default/w");
        assert_eq!(key(&["w", "-n", "vision"]).unwrap().unwrap(), "vision/w");
        assert_eq!(key(&["vision/w"]).unwrap().unwrap(), "vision/w");
        assert_eq!(key(&["vision/w", "-n", "vision"]).unwrap().unwrap(), "vision/w");
        assert!(key(&["vision/w", "-n", "speech"]).unwrap().unwrap_err().contains("leave one of them out"));
        assert_eq!(key(&["a/b/c"]), None);
        assert_eq!(key(&["/w"]), None);
    }
}
