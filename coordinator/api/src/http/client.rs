//! Tells Kubernetes clients from other programs. They share paths, but expect different things, such as from
//! a PUT of a missing object. `docs/reference/api.md` lists the differences.

use axum::http::request::Parts;
use axum::http::{HeaderName, header};

/// The header with which a client chooses: `kubernetes` or `tidewater`.
const CONVENTIONS: HeaderName = HeaderName::from_static("tidewater-conventions");
/// Parts of the `User-Agent` of kubectl, client-go, the generated clients such as Python's, and others.
const USER_AGENTS: [&str; 6] =
    ["kubectl", "kubernetes", "OpenAPI-Generator/", "Swagger-Codegen/", "kube-rs", "Kubernetes"];
/// Parameters that only Kubernetes' conventions have.
const PARAMETERS: [&str; 6] = [
    "allowWatchBookmarks",
    "fieldManager",
    "fieldValidation",
    "labelSelector",
    "resourceVersionMatch",
    "sendInitialEvents",
];

/// The kind of program that has sent a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    /// A client of Kubernetes.
    Kubernetes,
    /// A release of the CLI that rejects objects with labels.
    EarlierCli,
    /// The CLI of 0.2, which reads labels, but rejects specifications with later fields.
    PreviousCli,
    /// The CLI or the Rust client of 0.3, which rejects the fields of feature level 8.
    Level7Cli,
    /// Any other program.
    Other,
}

impl Client {
    /// Returns true if it rejects the fields of feature level 8.
    pub(crate) fn is_before_level_8(self) -> bool {
        self.is_old_cli() || self == Self::Level7Cli
    }

    /// Returns true if it rejects the fields of feature level 7.
    pub(crate) fn is_old_cli(self) -> bool {
        matches!(self, Self::EarlierCli | Self::PreviousCli)
    }

    pub(crate) fn of(request: &Parts) -> Self {
        let text = |name| request.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let agent = text(header::USER_AGENT);
        match text(CONVENTIONS) {
            "kubernetes" => Self::Kubernetes,
            "tidewater" => Self::Other,
            _ if agent.starts_with("tidewater/") && !agent.contains(' ') => Self::EarlierCli,
            _ if agent.starts_with("tidewater/0.2.") => Self::PreviousCli,
            _ if agent.starts_with("tidewater/0.3.") => Self::Level7Cli,
            _ if USER_AGENTS.iter().any(|part| agent.contains(part))
                || text(header::ACCEPT).contains("g=meta.k8s.io")
                || request.headers.contains_key("x-remote-user")
                || request.uri.query().is_some_and(|query| is_of_kubernetes(query, agent)) =>
            {
                Self::Kubernetes
            }
            _ => Self::Other,
        }
    }
}

fn is_of_kubernetes(query: &str, agent: &str) -> bool {
    // kube-rs has no `User-Agent`, but all its queries are empty or begin with `&`.
    let is_of_kube_rs = agent.is_empty() && (query.is_empty() || query.starts_with('&'));
    let is_new = |(name, value): (&str, &str)| match name {
        "fieldSelector" => {
            !value.is_empty() && (!value.starts_with("metadata.name") || value.starts_with("metadata.namespace"))
        }
        _ => !value.is_empty() && PARAMETERS.contains(&name),
    };
    is_of_kube_rs || query.split('&').filter_map(|pair| pair.split_once('=')).any(is_new)
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    #[test]
    fn client_kind_is_detected_from_request() {
        for (uri, headers, expected) in [
            ("/", &[("user-agent", "kubectl/v1.34.3 (linux/amd64) kubernetes/df11db1")][..], Client::Kubernetes),
            ("/", &[("user-agent", "OpenAPI-Generator/34.1.0/python")], Client::Kubernetes),
            ("/?", &[], Client::Kubernetes),
            ("/?fieldSelector=status.phase%3DRunning", &[], Client::Kubernetes),
            ("/", &[("tidewater-conventions", "kubernetes")], Client::Kubernetes),
            ("/", &[("user-agent", "kubectl"), ("tidewater-conventions", "tidewater")], Client::Other),
            ("/?watch=true&labelSelector=&fieldSelector=metadata.name%3Da", &[], Client::Other),
            ("/?", &[("user-agent", "curl/8.5.0")], Client::Other),
            ("/", &[("user-agent", "tidewater/0.2.0 (labels)")], Client::PreviousCli),
            ("/", &[("user-agent", "tidewater/0.3.0 (labels)")], Client::Level7Cli),
            ("/", &[("user-agent", "tidewater/0.1.0")], Client::EarlierCli),
        ] {
            let request =
                headers.iter().fold(Request::get(uri), |request, (name, value)| request.header(*name, *value));
            assert_eq!(Client::of(&request.body(()).unwrap().into_parts().0), expected, "{uri} {headers:?}");
        }
    }
}
