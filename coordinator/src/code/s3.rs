//! A bucket of S3, or of a compatible server, as the store for code or logs.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use object_store::aws::AmazonS3Builder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
use sign_in::client::{ClientTls, with_tls};

/// The time for a request with a small body.
const REQUEST_TIME: Duration = Duration::from_secs(30);
/// The slowest upload that is waited for. A log may have 16 MiB.
const MIN_BYTES_PER_SECOND: u64 = 128 << 10;
/// The time for a download that never pauses for `REQUEST_TIME`.
const DOWNLOAD_TIME: Duration = Duration::from_secs(300);

/// A bucket with a prefix: `s3://BUCKET/PREFIX`. Its endpoint, region and credentials come from the `AWS_` variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    name: String,
    prefix: String,
}

/// A text that names no [`Bucket`].
#[derive(Debug, thiserror::Error)]
#[error("write s3://BUCKET or s3://BUCKET/PREFIX")]
pub struct BadBucket;

impl FromStr for Bucket {
    type Err = BadBucket;

    fn from_str(text: &str) -> Result<Self, BadBucket> {
        let path = text.strip_prefix("s3://").ok_or(BadBucket)?;
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        if name.is_empty() { Err(BadBucket) } else { Ok(Self { name: name.into(), prefix: prefix.into() }) }
    }
}

impl Bucket {
    /// Returns a client of the bucket.
    ///
    /// # Errors
    /// The `AWS_` variables are invalid.
    pub fn open(&self) -> object_store::Result<Arc<dyn ObjectStore>> {
        // Clients repeat their requests themselves, and should learn of a failure before they give up.
        let retry = RetryConfig { max_retries: 2, retry_timeout: Duration::from_secs(5), ..RetryConfig::default() };
        let builder = AmazonS3Builder::from_env().with_bucket_name(&self.name).with_retry(retry);
        Ok(Arc::new(PrefixStore::new(builder.with_http_connector(Connector).build()?, self.prefix.as_str())))
    }
}

/// Gives `object_store` a client with Tidewater's TLS settings.
#[derive(Debug)]
struct Connector;

#[derive(Debug)]
struct Service(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let failed = |source| object_store::Error::Generic { store: "S3", source };
        let builder = with_tls(&ClientTls { trusts_machine: true, ..ClientTls::default() });
        let client = builder.map_err(|error| failed(error.into()))?.build();
        Ok(HttpClient::new(Service(client.map_err(|error| failed(error.into()))?)))
    }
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
