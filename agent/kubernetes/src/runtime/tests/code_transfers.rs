//! Many pods that fetch their code at once.

use agent_runtime::code::{AttemptCode, CodeCache};
use code_archive::{Chunk, Index};
use futures_util::future::join_all;
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

use super::order;
use crate::runtime::guards::code_server::OfferedCode;

#[tokio::test]
async fn pods_above_the_limits_of_transfers_get_their_turn() {
    let content = vec![7; 100_000];
    let index = Index { chunks: vec![Chunk::of(&content)] };
    let spec = json!({"batch": {"command": ["true"], "groups": [{"name": "w", "cpu": 1, "memory": "1Gi"}]}});
    let mut order = order(spec, &[("w", 1)]);
    order.spec.code = Some(index.digest().to_string());
    let folder = tempfile::tempdir().unwrap();
    for (digest, bytes) in [(index.digest(), index.to_bytes()), (index.chunks[0].digest, content.clone())] {
        std::fs::write(folder.path().join(format!("{}.{}", order.key.namespace, digest.hex())), bytes).unwrap();
    }
    let cache = CodeCache::new(folder.path().to_owned(), vec![]);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();

    // Each attempt has more than its 8 transfers, and together they have more than 32.
    let mut transfers = vec![];
    for _ in 0..5 {
        let code = OfferedCode::new(AttemptCode::of(&order, Some(&cache)).unwrap().unwrap());
        for _ in 0..10 {
            let pod = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            transfers.push((code.clone(), listener.accept().await.unwrap().0, pod));
        }
    }
    let received = join_all(transfers.into_iter().map(async |(code, mut agent, mut pod)| {
        let mut bytes = vec![];
        let (sent, read) = tokio::join!(async move { code.send(&mut agent).await }, pod.read_to_end(&mut bytes));
        assert!(sent.is_ok() && read.is_ok(), "{sent:?} {read:?}");
        bytes
    }));
    let expected = [index.to_bytes(), content].concat();
    assert!(received.await.iter().all(|bytes| bytes.ends_with(&expected)));
}
