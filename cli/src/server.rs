//! Finds the server and the user's credentials. The server is `--server` or TIDEWATER_SERVER, or else that of
//! the kubeconfig that TIDEWATER_KUBECONFIG names or that `tidewater dev` wrote. The credentials are the first
//! of: TIDEWATER_TOKEN, `--token-file`, those of `tidewater login`, and the kubeconfig's.

use std::path::PathBuf;
use std::time::Duration;

use access::client::ClientTls;

use crate::args::{Format, Global};
use crate::client::Client;
use crate::credentials::{Bearer, LoginFile};
use crate::exit::Failure;
use crate::kubeconfig::{self, Context};

/// How long reads are retried without a response.
pub const PATIENCE_TO_READ: Duration = Duration::from_secs(3);
/// How long changes are retried without a response. An election takes about a second.
pub const PATIENCE_TO_CHANGE: Duration = Duration::from_secs(20);

/// Returns a client for the selected server. It retries requests for `patience`, unless
/// `--retry-for` is given.
pub fn connect(global: &Global, patience: Duration) -> anyhow::Result<Client> {
    let mut context = find(global)?;
    let own = given_token(global).or_else(|| LoginFile::existing(&context.server).map(Bearer::Login));
    if let Some(bearer) = own {
        (context.bearer, context.identity) = (bearer, None);
    }
    connect_with(context, global, patience)
}

/// Returns a client with the credentials of a context.
pub fn connect_with(context: Context, global: &Global, patience: Duration) -> anyhow::Result<Client> {
    let patience = global.retry_for.map_or(patience, |span| Duration::from_millis(span.0));
    let trusts_machine = context.ca.is_none() && context.server.contains("https:");
    let tls = ClientTls { trusts_machine, ca: context.ca, identity: context.identity };
    let for_people = matches!(global.output, Format::Table | Format::Wide);
    Ok(Client::with_credentials(&context.server, &tls, context.bearer)?.with_patience(patience).for_people(for_people))
}

/// Returns the token of the environment or the command line.
pub fn given_token(global: &Global) -> Option<Bearer> {
    let token = std::env::var("TIDEWATER_TOKEN").ok().filter(|token| !token.trim().is_empty());
    token.map(Bearer::Fixed).or_else(|| global.token_file.clone().map(Bearer::File))
}

/// Returns the selected server, with what the kubeconfig has for it.
pub fn find(global: &Global) -> Result<Context, Failure> {
    let mut context = match &global.server {
        None => from_kubeconfig()?,
        Some(server) => {
            let kubeconfig = from_kubeconfig().ok().filter(|context| is_for(context, server, global.ca_file.is_some()));
            Context { server: server.clone(), ..kubeconfig.unwrap_or_default() }
        }
    };
    if let Some(file) = &global.ca_file {
        context.ca = Some(access::read(file).map_err(|error| Failure::input(format!("--ca-file {error}")))?);
    }
    Ok(context)
}

/// Returns true if a context's credentials may go to all these servers: it lists them, or its own CA vouches
/// for the other replicas of one that it lists.
fn is_for(context: &Context, servers: &str, has_other_ca: bool) -> bool {
    let is_listed = |url: &str| context.server.split(',').any(|own| is_same(own, url));
    let is_vouched_for = |url: &str| context.ca.is_some() && !has_other_ca && url.trim().starts_with("https://");
    servers.split(',').any(is_listed) && servers.split(',').all(|url| is_listed(url) || is_vouched_for(url))
}

fn is_same(one: &str, other: &str) -> bool {
    one.trim().trim_end_matches('/') == other.trim().trim_end_matches('/')
}

/// Returns the default path of the kubeconfig that `tidewater dev` writes.
pub fn default_kubeconfig() -> Option<PathBuf> {
    let data = std::env::var_os("XDG_DATA_HOME")
        .filter(|dir| !dir.is_empty())
        .map(PathBuf::from)
        .or_else(|| std::env::home_dir().map(|home| home.join(".local/share")))?;
    Some(data.join("tidewater/dev/kubeconfig"))
}

fn from_kubeconfig() -> Result<Context, Failure> {
    let named = std::env::var_os("TIDEWATER_KUBECONFIG").filter(|path| !path.is_empty()).map(PathBuf::from);
    let cure = "start one with `tidewater dev`, or name one with --server URL or TIDEWATER_SERVER";
    let path = match &named {
        Some(path) => path.clone(),
        None => default_kubeconfig().ok_or_else(|| Failure::NoServer(format!("no server is configured: {cure}")))?,
    };
    let text = std::fs::read_to_string(&path).map_err(|e| match (&named, e.kind()) {
        (None, std::io::ErrorKind::NotFound) => {
            Failure::NoServer(format!("no server is configured ({} does not exist): {cure}", path.display()))
        }
        _ => Failure::NoServer(format!("can't read the kubeconfig {}: {e}", path.display())),
    })?;
    kubeconfig::parse(&text, &path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_go_only_to_servers_that_the_kubeconfig_trusts() {
        let mut context = Context { server: "https://a".into(), ..Context::default() };
        assert!(is_for(&context, "https://a/", false));
        assert!(!is_for(&context, "https://a,https://b", false));
        context.ca = Some(String::new());
        assert!(is_for(&context, "https://a,https://b", false));
        for (servers, has_other_ca) in
            [("https://b", false), ("https://a,http://b", false), ("https://a,https://b", true)]
        {
            assert!(!is_for(&context, servers, has_other_ca), "{servers}");
        }
    }
}
