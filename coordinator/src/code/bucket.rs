//! A bucket of S3 or a compatible server, of Google Cloud Storage or of Azure, as the store for code or logs.

use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http_body_util::BodyExt;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
use sign_in::client::{ClientTls, with_tls};

/// The time for a request with a small body.
const REQUEST_TIME: Duration = Duration::from_secs(30);
/// The slowest upload that is waited for. A log may have 16 MiB.
const MIN_BYTES_PER_SECOND: u64 = 128 << 10;
/// The time for a download that never pauses for `REQUEST_TIME`.
const DOWNLOAD_TIME: Duration = Duration::from_secs(300);

/// The folders in which distributions keep their CAs.
const SYSTEM_CAS: [&str; 3] = ["/etc/ssl/certs", "/etc/pki/tls/certs", "/etc/ssl/cert.pem"];

/// A bucket with a prefix, such as `s3://BUCKET/PREFIX`. Its endpoint and credentials come from the `AWS_`, `GOOGLE_` or
/// `AZURE_` variables, or from the pod's workload identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    cloud: Cloud,
    name: String,
    prefix: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cloud {
    Aws,
    Google,
    Azure,
}

/// A text that names no [`Bucket`].
#[derive(Debug, thiserror::Error)]
#[error("write s3://BUCKET, gs://BUCKET or az://CONTAINER, with an optional /PREFIX")]
pub struct BadBucket;

impl FromStr for Bucket {
    type Err = BadBucket;

    fn from_str(text: &str) -> Result<Self, BadBucket> {
        let (cloud, path) = match text.split_once("://") {
            Some(("s3", path)) => (Cloud::Aws, path),
            Some(("gs", path)) => (Cloud::Google, path),
            Some(("az", path)) => (Cloud::Azure, path),
            _ => return Err(BadBucket),
        };
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        if name.is_empty() { Err(BadBucket) } else { Ok(Self { cloud, name: name.into(), prefix: prefix.into() }) }
    }
}

impl Bucket {
    /// Returns a client of the bucket.
    ///
    /// # Errors
    /// Its cloud's variables are invalid.
    pub fn open(&self) -> object_store::Result<Arc<dyn ObjectStore>> {
        // Clients repeat their requests themselves, and should learn of a failure before they give up.
        let retry = RetryConfig { max_retries: 2, retry_timeout: Duration::from_secs(5), ..RetryConfig::default() };
        let store: Box<dyn ObjectStore> = match self.cloud {
            Cloud::Aws => {
                let builder = AmazonS3Builder::from_env().with_bucket_name(&self.name);
                Box::new(builder.with_retry(retry).with_http_connector(Connector).build()?)
            }
            Cloud::Google => {
                let builder = GoogleCloudStorageBuilder::from_env().with_bucket_name(&self.name);
                Box::new(builder.with_retry(retry).with_http_connector(Connector).build()?)
            }
            Cloud::Azure => {
                let builder = MicrosoftAzureBuilder::from_env().with_container_name(&self.name);
                Box::new(builder.with_retry(retry).with_http_connector(Connector).build()?)
            }
        };
        Ok(Arc::new(PrefixStore::new(store, self.prefix.as_str())))
    }
}

/// Gives `object_store` a client with Tidewater's TLS settings.
#[derive(Debug)]
struct Connector;

#[derive(Debug)]
struct Service(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let failed = |source| object_store::Error::Generic { store: "bucket", source };
        // Tidewater's image has no CAs, but a machine's own choice is respected.
        let has_own = SYSTEM_CAS.iter().any(|place| Path::new(place).exists());
        let builder = with_tls(&ClientTls { trusts_machine: true, ca: (!has_own).then(public_cas), identity: None });
        let client = builder.map_err(|error| failed(error.into()))?.build();
        Ok(HttpClient::new(Service(client.map_err(|error| failed(error.into()))?)))
    }
}

/// Returns Mozilla's CAs as PEM.
fn public_cas() -> String {
    let pem =
        |ca: &[u8]| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64_STANDARD.encode(ca));
    webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().map(|ca| pem(ca)).collect()
}

#[async_trait::async_trait]
impl HttpService for Service {
    /// Buffers both bodies. No object is larger than a log.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let patience = REQUEST_TIME + Duration::from_secs(body.len() as u64 / MIN_BYTES_PER_SECOND);
        let request = self.0.request(head.method, head.uri.to_string()).headers(head.headers).body(body);
        let mut response = within(patience, request.timeout(patience + DOWNLOAD_TIME).send()).await?;
        let mut body = vec![];
        while let Some(chunk) = within(REQUEST_TIME, response.chunk()).await? {
            body.extend(chunk);
        }
        Ok(HttpResponse::from_parts(http::Response::from(response).into_parts().0, body.into()))
    }
}

async fn within<T>(time: Duration, step: impl Future<Output = reqwest::Result<T>>) -> Result<T, HttpError> {
    let result = tokio::time::timeout(time, step).await.map_err(|late| HttpError::new(HttpErrorKind::Timeout, late))?;
    result.map_err(|error| {
        HttpError::new(if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted }, error)
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn scheme_names_the_cloud() {
        for (text, cloud) in [("s3://b/p", Cloud::Aws), ("gs://b/p", Cloud::Google), ("az://b/p", Cloud::Azure)] {
            assert_eq!(text.parse::<Bucket>().unwrap(), Bucket { cloud, name: "b".into(), prefix: "p".into() });
        }
        assert!("https://b".parse::<Bucket>().is_err() && "gs:///p".parse::<Bucket>().is_err());
    }

    #[test]
    fn public_cas_can_be_trusted() {
        assert!(sign_in::client::certificates(&public_cas()).unwrap().len() > 50);
        assert!(with_tls(&ClientTls { ca: Some(public_cas()), ..ClientTls::default() }).is_ok());
    }
}
