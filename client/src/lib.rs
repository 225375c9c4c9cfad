#![doc = include_str!("../README.md")]

mod admin;
mod backup;
mod changes;
mod clusters;
mod code;
mod config;
pub mod credentials;
mod dashboard;
mod error;
mod exec;
mod files;
mod history;
mod kubeconfig;
mod list;
mod logs;
mod nodes;
mod objects;
mod probe;
mod reply;
mod rerun;
mod retry;
mod servers;
mod stream;
mod submit;
mod tasks;
mod users;
mod visible;
mod wait;
mod workloads;

use std::time::Duration;

use reqwest::redirect::Policy;

pub use changes::{Change, Changes};
pub use clusters::{CapacityQuery, ClusterReply};
pub use code::{Code, PackError, UploadProgress};
pub use config::{Config, ConfigError};
pub use dashboard::DashboardConnection;
pub use error::ClientError;
pub use exec::{ExecInput, ExecOptions, ExecOutput, Execution};
pub use files::{ManifestError, parse_workloads, read_workloads};
pub use history::HistoryQuery;
pub use kubeconfig::Context;
pub use list::{DEFAULT_PAGE_SIZE, Pages};
pub use logs::LogReader;
pub use manifest::{Entry, NamePrefix, Problem};
pub use nodes::NodeQuery;
pub use objects::ConfigObject;
pub use probe::ProbeResponse;
pub use protocol::lifecycle::Phase;
pub use protocol::{self, api, ids};
pub use reply::{ObjectOrStatus, Reply};
pub use reqwest::{Upgraded, Url};
pub use rerun::RerunTasks;
pub use sign_in::client::ClientTls;
pub use sign_in::{AccessError, oauth, proxy};
pub use stream::{ByteStream, Watch, WorkloadWatchEvent};
pub use submit::{ListOptions, Submitted};
pub use tasks::TaskQuery;
pub use users::{AuditQuery, PermissionQuery};
pub use wait::phase_of;
pub use workloads::{Cancellation, LogQuery, LogWindow, Scope, WorkloadExplanation, default_namespace};

use credentials::Bearer;
use proxy::Proxies;
use servers::Servers;

/// The path below which the resources of Tidewater are.
const ROOT: &[&str] = &["apis", "tidewater.dev", "v1"];

/// A client of a federation. Clones share their connections, and the address that responded last.
#[derive(Debug, Clone)]
pub struct Client {
    http: reqwest::Client,
    servers: Servers,
    bearer: Bearer,
    retry_for: Duration,
    /// The number of items on a page of a list; 0 requests the whole list at once.
    chunk: u64,
    /// Whether control characters in responses are made visible.
    for_people: bool,
}

impl Client {
    /// Creates a client with the server and credentials that the `tidewater` command would use. See [`Config`].
    pub fn from_env() -> Result<Self, ClientError> {
        Self::from_config(&Config::from_env())
    }

    /// Creates a client with the server and credentials to which a configuration leads.
    pub fn from_config(config: &Config) -> Result<Self, ClientError> {
        Self::from_context(config.resolve()?)
    }

    /// Creates a client with exactly these credentials. Without a CA, it trusts those of this machine.
    pub fn from_context(context: Context) -> Result<Self, ClientError> {
        let proxies = context.proxy_url.as_deref().map_or_else(Proxies::from_env, Proxies::from_kubeconfig);
        let trusts_machine = context.ca.is_none() && (context.server.contains("https:") || proxies.use_tls());
        let tls = ClientTls { trusts_machine, ca: context.ca, identity: context.identity };
        Self::build(&context.server, &tls, context.bearer, proxies)
    }

    /// Creates a client without credentials for a URL, or for several that are separated by commas and tried in turn.
    pub fn new(urls: &str) -> Result<Self, ClientError> {
        Self::from_context(Context { server: urls.into(), ..Context::default() })
    }

    /// Creates a client with certificates and a source of tokens.
    pub fn with_credentials(urls: &str, tls: &ClientTls, bearer: Bearer) -> Result<Self, ClientError> {
        Self::build(urls, tls, bearer, Proxies::from_env())
    }

    fn build(urls: &str, tls: &ClientTls, bearer: Bearer, proxies: Proxies) -> Result<Self, ClientError> {
        let servers = Servers::parse(urls, &proxies)?;
        // The limit includes the proxy's own name lookup and connection.
        let connect_timeout = Duration::from_secs(if servers.have_proxy() { 10 } else { 3 });
        let has_secret = tls.identity.is_some() || !matches!(bearer, Bearer::None);
        let http = proxies
            .apply(sign_in::client::with_tls(tls)?)
            .redirect(if has_secret { Policy::none() } else { Policy::default() })
            .user_agent(concat!("tidewater/", env!("CARGO_PKG_VERSION"), " (labels)"))
            .connect_timeout(connect_timeout)
            .tcp_keepalive(Duration::from_secs(15))
            .build()
            .map_err(|e| ClientError::BadServer { url: urls.into(), problem: e.to_string() })?;
        Ok(Self {
            http,
            servers,
            bearer,
            retry_for: Duration::from_secs(20),
            chunk: DEFAULT_PAGE_SIZE,
            for_people: false,
        })
    }

    /// Sets how long requests are retried without a response. The default is 20 seconds.
    pub fn with_retry_for(mut self, retry_for: Duration) -> Self {
        self.retry_for = retry_for;
        self
    }

    /// Sets whether responses are shown to people, on whose terminal control characters could do
    /// harm. They are then visible as text.
    pub fn for_people(mut self, for_people: bool) -> Self {
        self.for_people = for_people;
        self
    }

    /// Sets the number of items on a page of a list; 0 requests whole lists at once.
    pub fn with_page_size(mut self, chunk: u64) -> Self {
        self.chunk = chunk;
        self
    }
}
