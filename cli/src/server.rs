//! Creates clients from the global options and the environment.

use std::time::Duration;

use tidewater_client::{Client, Config, ConfigError, Context};

use crate::args::{Format, Global};
use crate::exit::Failure;
use crate::federation::{Directory, TUNNEL_LIMIT, VARIABLE, admin_context};

/// How long reads are retried without a response.
pub const PATIENCE_TO_READ: Duration = Duration::from_secs(3);
/// How long changes are retried without a response. An election takes about a second.
pub const PATIENCE_TO_CHANGE: Duration = Duration::from_secs(20);

/// Returns a client for the selected server. It retries requests for `retry_for`, unless `--retry-for` is given.
pub fn connect(global: &Global, retry_for: Duration) -> anyhow::Result<Client> {
    let config = config(global);
    if let Some(directory) = default_directory(global) {
        // Opening the tunnel blocks the runtime, so it has to apply --timeout itself.
        let limit = global.timeout.map_or(TUNNEL_LIMIT, |span| TUNNEL_LIMIT.min(Duration::from_millis(span.0)));
        if let Some(context) = admin_context(&directory, &config, limit)? {
            return connect_with(context, global, retry_for);
        } else if Directory::is_selected() {
            let problem = format!("{VARIABLE}: {directory} has no coordinators: run `tidewater install`, or unset it");
            return Err(Failure::input(problem).into());
        }
    }
    connect_with(config.resolve()?, global, retry_for)
}

/// Returns the federation directory, unless another server is configured. The kubeconfig of `tidewater dev` wins over
/// the default directory even while that is stopped, so that no experiment ends up in a real federation.
pub fn default_directory(global: &Global) -> Option<Directory> {
    let config = config(global);
    let applies = config.server.is_none()
        && config.kubeconfig.is_none()
        && (Directory::is_selected() || matches!(config.find_server(), Err(ConfigError::NoServer { .. })));
    Directory::locate(None).ok().filter(|_| applies)
}

/// Returns a client with the credentials of a context.
pub fn connect_with(context: Context, global: &Global, retry_for: Duration) -> anyhow::Result<Client> {
    let retry_for = global.retry_for.map_or(retry_for, |span| Duration::from_millis(span.0));
    let for_people = matches!(global.output, Format::Table | Format::Wide);
    Ok(Client::from_context(context)?.with_retry_for(retry_for).for_people(for_people))
}

/// Returns where to find the server and the credentials.
pub fn config(global: &Global) -> Config {
    Config {
        server: global.server.clone(),
        token_file: global.token_file.clone(),
        ca_file: global.ca_file.clone(),
        ..Config::from_env()
    }
}
