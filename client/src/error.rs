//! Errors of requests, by what the user can do about them.

use protocol::api::Status;
use protocol::ids::WorkloadKey;

use crate::{ConfigError, visible};

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No server is configured, or a file of the configuration can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A directory of code can't be read.
    #[error(transparent)]
    Code(#[from] crate::PackError),
    /// The server's address is invalid.
    #[error("invalid server address {url:?}: {problem} (example: http://127.0.0.1:7700)")]
    BadServer {
        /// The address.
        url: String,
        /// The problem.
        problem: String,
    },
    /// The setting that names the server's proxy is invalid.
    #[error(transparent)]
    BadProxy(#[from] sign_in::proxy::ProxyError),
    /// There was no response, in spite of retries.
    #[error("can't reach the server at {server}: {cause} (is it running? `tidewater dev` starts one)")]
    Unreachable {
        /// The address that was tried last, and its proxy.
        server: String,
        /// The last error.
        cause: String,
    },
    /// The user's credentials can't be used.
    #[error(transparent)]
    Credentials(#[from] sign_in::AccessError),
    /// The server's certificate is not trusted, or it refused the client's.
    #[error("HTTPS with {server} failed: {cause} (check the kubeconfig's certificates, or --ca-file)")]
    Untrusted {
        /// The address.
        server: String,
        /// The error of TLS.
        cause: String,
    },
    /// The server rejected the request.
    #[error("{}", .status.message)]
    Refused {
        /// The server's explanation.
        status: Box<Status>,
        /// Whether an earlier attempt of the same request may have reached the server.
        retried: bool,
    },
    /// A log broke off, and could not be resumed.
    #[error("the log is incomplete: {cause}")]
    IncompleteLog {
        /// The last error.
        cause: String,
    },
    /// A workload that was waited for does not exist, or not any more.
    #[error("workload {workload} does not exist, or was deleted")]
    Gone {
        /// The workload.
        workload: WorkloadKey,
    },
    /// A workload that was waited for can't start, because a stage before it has failed. It stays queued.
    #[error("{} can't start, because {dependency}{}", .workload.name, after_colon(.cause))]
    Blocked {
        /// The workload.
        workload: WorkloadKey,
        /// The stage that has failed.
        dependency: protocol::api::FailedDependency,
        /// The cause of that failure, unless its record is gone or hidden.
        cause: Option<String>,
    },
    /// The response is not one of this API.
    #[error("the server at {server} sent an invalid response: {problem}")]
    InvalidResponse {
        /// The server that sent it.
        server: String,
        /// The problem.
        problem: String,
    },
}

fn after_colon(text: &Option<String>) -> String {
    text.as_ref().map(|text| format!(": {text}")).unwrap_or_default()
}

impl ClientError {
    /// Returns the HTTP status code with which the server rejected the request, such as 403, 404 or 409.
    pub fn code(&self) -> Option<u16> {
        match self {
            ClientError::Refused { status, .. } => Some(status.code),
            _ => None,
        }
    }

    /// Returns the error for a rejected request. If the response has no `Status`, one is created
    /// from the HTTP status.
    pub(crate) fn refused(server: &str, code: u16, body: &[u8], retried: bool) -> Self {
        let status = serde_json::from_slice::<Status>(&visible::in_json(body)).unwrap_or_else(|_| {
            let body = String::from_utf8_lossy(body);
            let text = visible::in_text(html_title(&body).unwrap_or(&body));
            let said: String = text.trim().chars().take(200).collect();
            let message = match (code, said.is_empty()) {
                (404, _) => {
                    format!("the server at {server} does not know this request: is it a Tidewater coordinator?")
                }
                (413, _) => format!(
                    "the server at {server} refused the request as too large: if it is behind an ingress, let that \
                     accept bodies of {} MiB",
                    protocol::api::MAX_LIST_BYTES >> 20
                ),
                (_, true) => format!("the server at {server} responded with status {code} and no message"),
                (_, false) => format!("the server at {server} responded with status {code}: {said}"),
            };
            // A 404 without a `Status` does not mean that a workload is missing, so it must not
            // lead to the same exit code.
            let code = if code == 404 { 501 } else { code };
            let (api_version, kind) = ("v1".into(), "Status".into());
            Status { api_version, kind, status: "Failure".into(), message, reason: String::new(), code }
        });
        ClientError::Refused { status: Box::new(status), retried }
    }
}

/// Returns the title of an error page, such as that of a proxy.
fn html_title(page: &str) -> Option<&str> {
    let (_, rest) = page.split_once("<title>")?;
    Some(rest.split_once("</title>")?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_page_of_a_proxy_becomes_one_line() {
        let page = b"<html>\r\n<head><title>502 Bad Gateway</title></head>\r\n<body></body></html>";
        let message = |code| ClientError::refused("https://a", code, page, false).to_string();
        assert!(message(502).ends_with("status 502: 502 Bad Gateway"), "{}", message(502));
        assert!(message(413).contains("accept bodies of 8 MiB"), "{}", message(413));
    }
}
