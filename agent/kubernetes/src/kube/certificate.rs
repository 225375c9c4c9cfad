//! Keeps the agent's renewed certificate in its cluster, for its other replicas and the next start. The
//! key never gets there: it is in the Secret that the agent's pods mount.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Client};
use protocol::ids::ClusterName;

use super::federation::FederationId;

/// The key of the certificate in the config map.
const KEY: &str = "cert.pem";
/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The config map with the certificate.
#[derive(Clone)]
pub struct CertificateRecord {
    config_maps: Api<ConfigMap>,
    name: String,
}

impl CertificateRecord {
    /// Names the config map of an agent. It need not exist.
    pub fn new(client: Client, namespace: &str, cluster: &ClusterName, federation: &FederationId) -> Self {
        let name = format!("certificate-{cluster}-{federation}");
        Self { config_maps: Api::namespaced(client, namespace), name }
    }

    /// Returns the certificate, if there is one.
    pub async fn read(&self) -> Option<String> {
        match self.find().await {
            Ok(found) => found?.data?.remove(KEY),
            Err(error) => {
                tracing::error!(config_map = self.name, error, "the agent's renewed certificate can't be read");
                None
            }
        }
    }

    /// Replaces the certificate. The error says why that failed.
    pub async fn write(&self, pem: &str) -> Result<(), String> {
        let version = self.find().await?.and_then(|found| found.metadata.resource_version);
        let object = ConfigMap {
            metadata: ObjectMeta {
                name: Some(self.name.clone()),
                labels: Some([("app.kubernetes.io/managed-by".to_owned(), "tidewater".to_owned())].into()),
                resource_version: version.clone(),
                ..ObjectMeta::default()
            },
            data: Some([(KEY.to_owned(), pem.to_owned())].into()),
            ..ConfigMap::default()
        };
        let parameters = PostParams::default();
        let written = async {
            match version {
                Some(_) => self.config_maps.replace(&self.name, &parameters, &object).await,
                None => self.config_maps.create(&parameters, &object).await,
            }
        };
        in_time(written).await.map(drop)
    }

    async fn find(&self) -> Result<Option<ConfigMap>, String> {
        in_time(self.config_maps.get_opt(&self.name)).await
    }
}

async fn in_time<T>(request: impl Future<Output = Result<T, kube::Error>>) -> Result<T, String> {
    match tokio::time::timeout(TIMEOUT, request).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {} s", TIMEOUT.as_secs())),
    }
}
