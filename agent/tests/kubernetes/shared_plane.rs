//! One control plane for the tests whose gangs have nodes, namespaces and cluster names of their own. They don't
//! disturb the control plane, and add no kinds to it.

use std::sync::Arc;

use kube::Client;
use tempfile::TempDir;
use testbed::{Binaries, ControlPlane};
use tokio::sync::Mutex;

use super::runtime_world::plane;

/// The control plane, and the folder that is deleted after it. One test uses it at a time, because some measure how soon the agent reacts.
static SHARED: Mutex<Option<(ControlPlane, TempDir)>> = Mutex::const_new(None);

/// Runs a test with a client of the control plane, which is started for the first test.
pub async fn with_client(
    binaries: &Arc<Binaries>,
    test: impl AsyncFnOnce(&Client) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut shared = SHARED.lock().await;
    let (plane, _) = match &mut *shared {
        Some(started) => started,
        None => {
            let folder = tempfile::tempdir()?;
            shared.insert((plane(binaries, folder.path(), 0).await?, folder))
        }
    };
    // A client works only as long as the runtime of the test that made it.
    test(&testbed::connect(&plane.kubeconfig()).await?).await
}

/// Ends the control plane, if a test has started it.
pub fn stop() {
    SHARED.blocking_lock().take();
}
