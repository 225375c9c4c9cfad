//! Reads the server, its CA and the user's credentials from a kubeconfig.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use crate::ConfigError;
use crate::credentials::{Bearer, ExecPlugin};

/// A server with credentials, like a context of a kubeconfig. Certificates are PEM.
#[derive(Default)]
pub struct Context {
    /// The server's URL, or several that are separated by commas.
    pub server: String,
    /// The CA of its certificate.
    pub ca: Option<String>,
    /// The user's certificate and key.
    pub identity: Option<String>,
    /// The source of the user's token.
    pub bearer: Bearer,
    /// The proxy for the server. By default, `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` apply.
    pub proxy_url: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Kubeconfig {
    current_context: Option<String>,
    contexts: Option<Vec<NamedContext>>,
    clusters: Option<Vec<NamedCluster>>,
    users: Option<Vec<NamedUser>>,
}

#[derive(Deserialize)]
struct NamedContext {
    name: String,
    context: ContextEntry,
}

#[derive(Deserialize)]
struct ContextEntry {
    cluster: String,
    user: Option<String>,
}

#[derive(Deserialize)]
struct NamedCluster {
    name: String,
    cluster: ClusterEntry,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ClusterEntry {
    server: String,
    proxy_url: Option<String>,
    certificate_authority: Option<PathBuf>,
    certificate_authority_data: Option<String>,
}

#[derive(Deserialize)]
struct NamedUser {
    name: String,
    user: Option<UserEntry>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct UserEntry {
    token: Option<String>,
    #[serde(rename = "tokenFile")]
    token_file: Option<PathBuf>,
    client_certificate: Option<PathBuf>,
    client_certificate_data: Option<String>,
    client_key: Option<PathBuf>,
    client_key_data: Option<String>,
    exec: Option<ExecPlugin>,
}

/// Returns the current context of the kubeconfig at `path`, whose content is `text`.
pub(crate) fn parse(text: &str, path: &Path) -> Result<Context, ConfigError> {
    let bad = |problem: String| ConfigError::InvalidKubeconfig { path: path.into(), problem };
    let config: Kubeconfig =
        serde_saphyr::from_str(text).map_err(|e| bad(format!("it is not a kubeconfig: {}", e.without_snippet())))?;
    let (clusters, users) = (config.clusters.unwrap_or_default(), config.users.unwrap_or_default());
    let current = match (config.current_context, &clusters[..]) {
        (Some(current), _) => {
            let found = config.contexts.into_iter().flatten().find(|c| c.name == current);
            found.ok_or_else(|| bad(format!("its current-context {current:?} is not among its contexts")))?.context
        }
        // Without contexts, the cluster must be unambiguous.
        (None, [only]) => ContextEntry { cluster: only.name.clone(), user: None },
        (None, _) => return Err(bad("it has no current-context".into())),
    };
    let cluster = clusters.into_iter().find(|c| c.name == current.cluster);
    let cluster =
        cluster.ok_or_else(|| bad(format!("its cluster {:?} is not among its clusters", current.cluster)))?.cluster;
    let user = users.into_iter().find(|user| Some(&user.name) == current.user.as_ref());
    let user = user.and_then(|user| user.user).unwrap_or_default();

    let beside = |file: PathBuf| path.with_file_name("").join(file);
    let pem = |field: &str, data: Option<String>, file: Option<PathBuf>| match (data, file) {
        (Some(data), _) => {
            let text = STANDARD.decode(data.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            text.map(Some).ok_or_else(|| bad(format!("{field}-data is not PEM in base64")))
        }
        (None, file) => {
            file.map(|file| sign_in::read(&beside(file))).transpose().map_err(|e| bad(format!("{field}: {e}")))
        }
    };
    let certificate = pem("client-certificate", user.client_certificate_data, user.client_certificate)?;
    let key = pem("client-key", user.client_key_data, user.client_key)?;
    let bearer = user.token.map(Bearer::Fixed).or(user.token_file.map(beside).map(Bearer::File));
    Ok(Context {
        server: cluster.server,
        proxy_url: cluster.proxy_url.filter(|url| !url.is_empty()),
        ca: pem("certificate-authority", cluster.certificate_authority_data, cluster.certificate_authority)?,
        identity: certificate.map(|certificate| format!("{certificate}\n{}", key.unwrap_or_default())),
        bearer: bearer.or(user.exec.map(|plugin| plugin.into_bearer(path))).unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const TWO: &str = "apiVersion: v1\nkind: Config\ncurrent-context: b\ncontexts:\n- {name: a, context: {cluster: ca, user: u}}\n\
                       - {name: b, context: {cluster: cb}}\nclusters:\n- {name: ca, cluster: {server: 'http://a'}}\n\
                       - {name: cb, cluster: {server: 'http://b'}}\n";

    fn read(text: &str) -> Result<String, String> {
        parse(text, Path::new("kc")).map(|context| context.server).map_err(|e| e.to_string())
    }

    #[test]
    fn the_current_context_names_the_server() {
        assert_eq!(read(TWO).unwrap(), "http://b");
        assert_eq!(read(&TWO.replace("current-context: b", "current-context: a")).unwrap(), "http://a");
    }

    #[test]
    fn incomplete_kubeconfig_error_names_missing_entry() {
        let gone = read(&TWO.replace("current-context: b", "current-context: c")).unwrap_err();
        assert_eq!(gone, "kc: its current-context \"c\" is not among its contexts");
        assert_eq!(read(&TWO.replace("current-context: b\n", "")).unwrap_err(), "kc: it has no current-context");
        let cut = read(&TWO.replace("- {name: cb, cluster: {server: 'http://b'}}\n", "")).unwrap_err();
        assert_eq!(cut, "kc: its cluster \"cb\" is not among its clusters");
        assert!(read("[1, 2]").unwrap_err().starts_with("kc: it is not a kubeconfig: "));
    }
}
