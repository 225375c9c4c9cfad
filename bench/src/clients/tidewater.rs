//! A client that submits workloads over one persistent HTTP/1.1 connection.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use tokio::net::TcpStream;

use super::connection::Connection;
use crate::load::Client;

/// Returns the manifest of a small batch workload, as a user would submit it.
pub fn workload(name: &str) -> String {
    format!(
        r#"{{"apiVersion":"tidewater.dev/v1","kind":"Workload","metadata":{{"name":"{name}"}},"spec":{{"batch":{{"command":["true"],"groups":[{{"name":"main","count":1,"cpu":1,"memory":"64Mi"}}]}}}}}}"#
    )
}

/// Returns a list of these manifests.
pub fn list(items: impl Iterator<Item = String>) -> String {
    format!(r#"{{"apiVersion":"v1","kind":"List","items":[{}]}}"#, items.collect::<Vec<_>>().join(","))
}

/// A client that submits atomic lists of [`ListSubmitter::LENGTH`] workloads.
pub struct ListSubmitter(pub Submitter);

impl ListSubmitter {
    /// The number of workloads in a list.
    pub const LENGTH: u32 = 1_000;
}

impl Client for ListSubmitter {
    async fn put(&mut self, number: u64) -> Result<()> {
        let list = list((0..Self::LENGTH).map(|item| workload(&format!("{}-{number}-{item}", self.0.name))));
        self.0.post(&list).await
    }
}

/// One connection.
pub struct Submitter {
    connection: Connection<TcpStream>,
    name: String,
}

impl Submitter {
    /// Connects. Its workloads are called NAME-0, NAME-1 and so on.
    pub async fn connect(address: SocketAddr, name: String) -> Result<Self> {
        let stream = TcpStream::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Self { connection: Connection::new(stream), name })
    }

    /// Submits a workload with this name. Returns once it was accepted.
    pub async fn submit(&mut self, name: &str) -> Result<()> {
        self.post(&workload(name)).await
    }

    /// Submits this manifest. Returns once it was accepted.
    pub async fn post(&mut self, body: &str) -> Result<()> {
        self.create("namespaces/bench/workloads", body).await
    }

    /// Creates an object in a collection, such as `resourcepools`.
    pub async fn create(&mut self, collection: &str, body: &str) -> Result<()> {
        let request = format!(
            "POST /apis/tidewater.dev/v1/{collection} HTTP/1.1\r\nhost: localhost\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        self.connection.exchange(&request, "201").await
    }

    /// Deletes the workload with this name.
    pub async fn delete(&mut self, name: &str) -> Result<()> {
        self.ask("DELETE", &format!("/apis/tidewater.dev/v1/namespaces/bench/workloads/{name}")).await
    }

    /// Sends a GET request and discards the response.
    pub async fn get(&mut self, path: &str) -> Result<()> {
        self.ask("GET", path).await
    }

    async fn ask(&mut self, method: &str, path: &str) -> Result<()> {
        self.connection.exchange(&format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\n\r\n"), "200").await
    }
}

impl Client for Submitter {
    async fn put(&mut self, number: u64) -> Result<()> {
        let name = format!("{}-{number}", self.name);
        self.submit(&name).await
    }
}
