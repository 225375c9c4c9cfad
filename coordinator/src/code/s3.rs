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

const REQUEST_TIME: Duration = Duration::from_secs(30);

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
        let client = builder.map_err(|error| failed(error.into()))?.timeout(REQUEST_TIME).build();
        Ok(HttpClient::new(Service(client.map_err(|error| failed(error.into()))?)))
    }
}

#[async_trait::async_trait]
impl HttpService for Service {
    /// Buffers both bodies. No object is larger than some megabytes.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let failed = |error: reqwest::Error| {
            HttpError::new(if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted }, error)
        };
        let (head, body) = request.into_parts();
        let request = self.0.request(head.method, head.uri.to_string()).headers(head.headers);
        let response = request.body(body.collect().await?.to_bytes()).send().await.map_err(failed)?;
        let (head, body) = http::Response::from(response).into_parts();
        Ok(HttpResponse::from_parts(head, body.collect().await.map_err(failed)?.to_bytes().into()))
    }
}
