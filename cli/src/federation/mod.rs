//! The federation that `tidewater install` set up, as seen from its administrator's machine.

mod directory;
mod tunnel;

use std::time::Duration;

use anyhow::Context as _;
use tidewater_client::{Config, Context};

pub use directory::*;
pub use tunnel::TunnelError;

/// How long `kubectl port-forward` may take to start. Credential plugins can be slow.
pub const TUNNEL_LIMIT: Duration = Duration::from_secs(60);

/// Returns the API of the directory's federation with the admin's credentials, or `None` if nothing is installed.
pub fn admin_context(directory: &Directory, config: &Config, limit: Duration) -> anyhow::Result<Option<Context>> {
    let record = directory.record()?;
    let Some(site) = &record.coordinators else { return Ok(None) };
    let admin = Config { server: None, kubeconfig: Some(directory.admin_kubeconfig()), ..config.clone() };
    let (scheme, context) = match record.api {
        ApiRoute::Url => return Ok(Some(admin.resolve()?)),
        ApiRoute::Tunnel => ("https", admin.resolve()?),
        ApiRoute::PlainTunnel => ("http", Context::default()),
    };
    let port = tunnel::open(site, limit).with_context(|| format!("can't reach the coordinators in {site}"))?;
    Ok(Some(Context { server: format!("{scheme}://127.0.0.1:{port}"), proxy_url: None, ..context }))
}
