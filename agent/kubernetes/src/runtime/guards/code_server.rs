//! Sends an attempt's code to its pods, which ask for it on the port for guards.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use agent_runtime::code::{AttemptCode, CodeError};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

/// The most pods that are served at once, and the most of one attempt. Each has a chunk in the agent's memory.
const MAX_TRANSFERS: usize = 32;
const MAX_OF_ATTEMPT: usize = 8;
/// How long a pod may take to receive a chunk.
const SEND_TIME: Duration = Duration::from_secs(30);
/// How often a pod that waits for its turn is told so, with a length of 0.
const WAIT_NOTICE: Duration = Duration::from_secs(20);

static TRANSFERS: Semaphore = Semaphore::const_new(MAX_TRANSFERS);

/// The code that the pods of an attempt may fetch.
#[derive(Clone)]
pub(crate) struct OfferedCode {
    code: AttemptCode,
    transfers: Arc<Semaphore>,
}

impl OfferedCode {
    pub(crate) fn new(code: AttemptCode) -> Self {
        Self { code, transfers: Arc::new(Semaphore::new(MAX_OF_ATTEMPT)) }
    }

    /// Sends the index and all chunks. After an error, the pod asks again.
    pub(crate) async fn send(&self, stream: &mut TcpStream) -> Result<(), CodeError> {
        let mut turn = std::pin::pin!(async {
            let own_turn = self.transfers.acquire().await;
            // An agent that has just taken over has an empty cache.
            let index = self.code.fetch(|_| async {}).await?;
            Ok::<_, CodeError>((index, own_turn, TRANSFERS.acquire().await))
        });
        let (index, _own_turn, _turn) = loop {
            match tokio::time::timeout(WAIT_NOTICE, &mut turn).await {
                Ok(turn) => break turn?,
                Err(_) => write(stream, &[0; 4]).await?,
            }
        };
        let text = index.to_bytes();
        write(stream, &[&(text.len() as u32).to_be_bytes()[..], &text].concat()).await?;
        for chunk in index.chunks {
            let code = self.code.clone();
            let content =
                tokio::task::spawn_blocking(move || code.read(chunk.digest)).await.map_err(io::Error::other)??;
            write(stream, &content).await?;
        }
        Ok(())
    }
}

async fn write(stream: &mut TcpStream, bytes: &[u8]) -> io::Result<()> {
    tokio::time::timeout(SEND_TIME, stream.write_all(bytes)).await?
}
