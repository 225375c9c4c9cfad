//! GPU models that people name. Whether an unfamiliar name is a typing error or new hardware, only
//! the fleet can tell.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use protocol::sku::Sku;

use crate::args::Global;
use crate::server::connect;

/// How long the server is asked. Without its answer, the name is taken for a typing error.
const PATIENCE: Duration = Duration::from_secs(2);

/// Reads a model on the command line, whether it is known or not.
pub fn parse(text: &str) -> Result<Sku, Infallible> {
    Ok(Sku::from_driver(text))
}

/// Returns the models that the clusters have, or none if the server doesn't tell.
pub async fn of_fleet(global: &Global) -> BTreeSet<Sku> {
    let Ok(client) = connect(global, PATIENCE) else { return BTreeSet::new() };
    let clusters = client.clusters().await.map(|list| list.items).unwrap_or_default();
    clusters.into_iter().flat_map(|cluster| cluster.status.gpus.into_keys()).collect()
}
