//! Serves connections for uploaded code. An agent gets only the code of attempts that live in its cluster.

use std::sync::Arc;

use code_archive::Index;
use engine::State;
use futures_util::StreamExt;
use protocol::code::{CodeAnswer, CodeRequest};
use protocol::ids::{AttemptId, ClusterName};
use protocol::quic::{read_frame, write_frame};
use quinn::Connection;
use tokio::sync::Mutex;

use crate::code::{CodeError, CodeStore, Location};
use crate::handle::Consistency;

/// The most requests of one connection that are handled at once. Each holds a chunk in memory.
const AT_ONCE: usize = 16;

/// Serves another replica until its connection ends.
pub(super) async fn serve_peer(connection: &Connection, code: &CodeStore) {
    serve(connection, |request| code.answer_peer(request)).await;
}

/// Serves an agent until its connection ends.
pub(super) async fn serve_agent(connection: &Connection, code: &CodeStore, cluster: &ClusterName) {
    let granted = &Mutex::new(None);
    serve(connection, |request| fetch(code, cluster, granted, request)).await;
}

async fn serve<F: Future<Output = Result<CodeAnswer, CodeError>>>(
    connection: &Connection,
    answer: impl Fn(CodeRequest) -> F,
) {
    let streams = futures_util::stream::unfold((), |()| async { Some((connection.accept_bi().await.ok()?, ())) });
    let answer = &answer;
    let served = streams.for_each_concurrent(AT_ONCE, |(mut send, mut receive)| async move {
        let Ok(Some(request)) = read_frame(&mut receive).await else { return };
        let answer = match Box::pin(answer(request)).await {
            Ok(answer) => answer,
            Err(CodeError::Gone) => CodeAnswer::Gone,
            Err(error) => CodeAnswer::Failed(error.to_string()),
        };
        let _ = write_frame(&mut send, &answer).await;
    });
    Box::pin(served).await;
}

/// The last attempt whose code an agent was allowed to read on a connection.
type Granted = Option<Arc<(AttemptId, Location, Index)>>;

async fn fetch(
    code: &CodeStore,
    cluster: &ClusterName,
    granted: &Mutex<Granted>,
    request: CodeRequest,
) -> Result<CodeAnswer, CodeError> {
    let refused = || Ok(CodeAnswer::Failed(format!("no attempt in cluster {cluster} has this code")));
    let CodeRequest::Fetch { attempt, chunk } = request else { return refused() };
    let grant = {
        let mut granted = granted.lock().await;
        match granted.clone().filter(|grant| grant.0 == attempt) {
            Some(grant) => grant,
            None => {
                let cluster = cluster.clone();
                let found =
                    code.handle().read(Consistency::Linearizable, move |view| code_of(view.state, attempt, &cluster));
                let Some(location) = found.await? else { return refused() };
                let index = code.index(&location.namespace, location.digest).await?;
                granted.insert(Arc::new((attempt, location, index))).clone()
            }
        }
    };
    let (_, Location { namespace, .. }, index) = &*grant;
    match chunk.map(|position| index.chunks.get(position as usize)) {
        None => Ok(CodeAnswer::Content(index.to_bytes())),
        Some(Some(chunk)) => Ok(CodeAnswer::Content(code.get(&Location::chunk(namespace, chunk.digest)).await?.into())),
        Some(None) => refused(),
    }
}

/// Returns the index of an attempt's code, if the attempt lives in this cluster.
fn code_of(state: &State, attempt: AttemptId, cluster: &ClusterName) -> Option<Location> {
    let workload = state.workload(state.by_uid.get(&attempt.workload)?)?;
    workload.live_attempt().filter(|live| live.number == attempt.number && live.cluster == *cluster)?;
    Some(Location::index(&workload.key.namespace, workload.spec.code.as_ref()?.parse().ok()?))
}
