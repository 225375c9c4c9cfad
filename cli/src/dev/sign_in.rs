//! Sign-in for `tidewater dev --secure`: certificates, the built-in issuer, and one audit log for all replicas.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use access::audit::AuditLog;
use access::ca::UserCa;
use access::config::Config;
use access::dev_issuer::{CLIENT_ID, DevIssuer};
use api::sign_in::Gate;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The CA, audit log and issuer that the replicas of an embedded federation share.
pub struct SignIn {
    ca: UserCa,
    audit: AuditLog,
    /// The URL of the issuer.
    pub issuer: String,
    _issuer: DropGuard,
}

impl SignIn {
    /// Starts the issuer, and writes the certificates and the access file.
    pub async fn start(data_dir: &Path) -> anyhow::Result<Self> {
        let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await?;
        let (issuer, stop) = (format!("http://{}", listener.local_addr()?), CancellationToken::new());
        tokio::spawn(api::server::serve(
            listener,
            None,
            DevIssuer::new(issuer.clone()).routes(),
            Default::default(),
            stop.clone(),
        ));
        let ca = UserCa::open(&data_dir.join("access"))?;
        ca.write_server(&[])?;
        ca.write_access_file(&format!("[{{url: \"{issuer}\", clientId: {CLIENT_ID}}}]"))?;
        Ok(Self { ca, audit: AuditLog::open(&data_dir.join("audit"))?, issuer, _issuer: stop.drop_guard() })
    }

    /// Prepares sign-in for a replica.
    pub fn gate(&self, address: SocketAddr) -> anyhow::Result<Arc<Gate>> {
        Ok(Gate::new(Config::load(&self.ca.access_file())?, || Ok(self.audit.clone()), address)?)
    }

    /// Writes a kubeconfig with an admin's credentials.
    pub fn write_kubeconfig(&self, file: &Path, server: &str) -> anyhow::Result<()> {
        Ok(access::write_private(file, &self.ca.admin_kubeconfig(server)?)?)
    }
}

impl Drop for SignIn {
    fn drop(&mut self) {
        self.audit.flush();
    }
}
