//! `tidewater doctor`: finds common faults, and prints a remedy for each. It only reads.
//!
//! Its sources are Tidewater's API, Kubernetes clusters, and the probes of agents. They are examined concurrently and
//! independently, because the command is needed most when some of them are down.

mod agent;
mod api;
mod findings;
mod fleet;
mod kubernetes;
mod replica;
mod report;
mod survey;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use futures_util::future::join_all;
use protocol::resources::Span;
use tidewater_client::{Client, ClientError, ConfigError};

use self::survey::Survey;
use crate::args::Global;
use crate::exit::Failure;
use crate::kubectl::KubeArgs;
use crate::render::{Out, age, progress};
use crate::server::{PATIENCE_TO_READ, connect, default_directory};

/// Arguments of `tidewater doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "It changes nothing. Exit codes: 0 no problems, 1 problems found, 4 some checks could not run.")]
pub struct Args {
    /// Examine the Kubernetes cluster of this kubeconfig context, even before installing; repeat it for each
    /// [default: the clusters that were installed or joined from this machine]
    #[arg(long = "context", value_name = "NAME")]
    contexts: Vec<String>,
    /// The kubeconfig with these contexts; alone, it selects its current one [default: that of kubectl]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Examine the agent whose --probes port has this URL; repeat it for each agent outside Kubernetes
    #[arg(long = "agent", value_name = "URL")]
    agents: Vec<String>,
    /// Do not use Tidewater's API
    #[arg(long)]
    no_api: bool,
    /// How long to wait for each response
    #[arg(long, value_name = "TIME", default_value = "10s")]
    request_timeout: Span,
}

impl Args {
    fn clusters(&self, global: &Global) -> anyhow::Result<Vec<KubeArgs>> {
        let cluster = |context| KubeArgs { context, kubeconfig: self.kubeconfig.clone(), ..KubeArgs::default() };
        if !self.contexts.is_empty() {
            return Ok(self.contexts.iter().cloned().map(Some).map(cluster).collect());
        }
        if self.kubeconfig.is_some() {
            return Ok(vec![cluster(None)]);
        }
        let record = default_directory(global).map(|directory| directory.record()).transpose()?.unwrap_or_default();
        let sites = record.coordinators.into_iter().chain(record.clusters.into_values().map(|member| member.site));
        // The coordinators' cluster may also be a member.
        let by_uid: BTreeMap<_, _> = sites.map(|site| (site.uid, site.kube)).collect();
        Ok(by_uid.into_values().collect())
    }
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    const API: &str = "the coordinators' view of the fleet";
    let limit = Duration::from_millis(args.request_timeout.0);
    if limit.is_zero() {
        return Err(Failure::input("--request-timeout must be longer than 0, such as 10s").into());
    }
    let clusters = args.clusters(global)?;
    let agents = args.agents.iter().map(|url| Client::new(url)).collect::<Result<Vec<_>, _>>()?;
    let mut survey = Survey::default();
    let is_unset = |error: &anyhow::Error| matches!(error.downcast_ref(), Some(ConfigError::NoServer { .. }));
    // Opening a tunnel to the API counts as one request.
    let impatient = Global { timeout: Some(args.request_timeout), ..global.clone() };
    let client = (!args.no_api).then(|| connect(&impatient, PATIENCE_TO_READ));
    let client = match client.filter(|client| !client.as_ref().is_err_and(is_unset)) {
        Some(Err(error)) if matches!(error.downcast_ref(), Some(ClientError::BadServer { .. })) => return Err(error),
        Some(client) => survey.report.input(api::SUBJECT, API, client),
        None if clusters.is_empty() && agents.is_empty() => {
            return Err(Failure::input("nothing to examine: pass --context NAME, --server URL or --agent URL").into());
        }
        None => {
            survey.report.skip(api::SUBJECT, API, if args.no_api { "--no-api" } else { "no server is configured" });
            None
        }
    };
    let of_api = async {
        match client {
            Some(client) => api::examine(client, limit).await,
            None => Default::default(),
        }
    };
    let of_agents = join_all(agents.into_iter().map(|client| agent::examine(client, limit)));
    let all = Box::pin(async { tokio::join!(of_api, kubernetes::examine_all(&clusters, limit), of_agents) });
    let ((of_api, fleet), of_clusters, of_agents) = progress::with_spinner("examining", all).await;
    [of_api].into_iter().chain(of_clusters).chain(of_agents).for_each(|other| survey.merge(other));
    if let Some(fleet) = fleet {
        fleet.check(&mut survey);
    }
    let report = survey.finish();
    let printed = out.object(&report, || report.text(out));
    // The verdict holds even if the reader of the output has gone.
    report.verdict()?;
    printed
}

/// Limits the time of a request.
async fn within<T, E: Into<anyhow::Error>>(
    limit: Duration,
    request: impl Future<Output = Result<T, E>>,
) -> anyhow::Result<T> {
    let Ok(response) = tokio::time::timeout(limit, request).await else {
        anyhow::bail!("no response within {} (--request-timeout)", age::span(limit));
    };
    response.map_err(Into::into).map_err(|error| match error.downcast_ref() {
        // Without the address, which the subject has, equal reasons merge.
        Some(ClientError::Unreachable { cause, .. }) => anyhow!("it can't be reached: {cause}"),
        _ => error,
    })
}
