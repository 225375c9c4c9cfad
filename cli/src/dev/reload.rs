//! Follows the fleet file while agents run: new prices take effect, and other changes are reported as needing a restart.
//!
//! The file is polled by its path and compared by content. That covers edits in place, renames, and the symbolic link
//! that a kubelet swaps to update a ConfigMap.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use protocol::control::Price;
use protocol::ids::ClusterName;
use tokio::sync::watch;

use super::fleet::{Cluster, Fleet};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the current prices of one cluster, or of all for `None`. `fleet` is the file's content at the start.
pub fn follow(
    file: Option<PathBuf>,
    fleet: &Fleet,
    only: Option<&ClusterName>,
) -> anyhow::Result<BTreeMap<ClusterName, watch::Receiver<Vec<Price>>>> {
    let mut reloader = Reloader::new(fleet, only)?;
    let prices = reloader.clusters.iter().map(|(cluster, prices)| (cluster.name.clone(), prices.subscribe())).collect();
    // A pipe can be read only once.
    if let Some(path) = file.filter(|path| path.is_file()) {
        // A thread of its own, so that a file system that hangs does not delay the shutdown.
        let poll = move || {
            while reloader.clusters.iter().any(|(_, prices)| !prices.is_closed()) {
                std::thread::sleep(POLL_INTERVAL);
                for message in reloader.observe(std::fs::read_to_string(&path).map_err(|error| error.kind())) {
                    print_error_line!("{}: {message}", path.display());
                }
            }
        };
        std::thread::Builder::new().name("fleet-file".into()).spawn(poll).context("can't follow the fleet file")?;
    }
    Ok(prices)
}

type Content = Result<String, ErrorKind>;

struct Reloader {
    started_with: Fleet,
    runs_whole_fleet: bool,
    /// The clusters of this process as they were started, with their current prices.
    clusters: Vec<(Cluster, watch::Sender<Vec<Price>>)>,
    last_read: Option<Content>,
    last_handled: Option<Content>,
}

impl Reloader {
    fn new(fleet: &Fleet, only: Option<&ClusterName>) -> anyhow::Result<Self> {
        let own = fleet.clusters.iter().filter(|cluster| only.is_none_or(|name| *name == cluster.name));
        let clusters = own.map(|cluster| Ok((cluster.clone(), watch::Sender::new(cluster.info()?.prices))));
        Ok(Self {
            started_with: fleet.clone(),
            runs_whole_fleet: only.is_none(),
            clusters: clusters.collect::<anyhow::Result<_>>()?,
            last_read: None,
            last_handled: None,
        })
    }

    /// Takes in the result of one read, and returns messages for the log.
    fn observe(&mut self, content: Content) -> Vec<String> {
        // The first half of a file may be valid by itself, so two reads in a row must agree.
        let previous = self.last_read.replace(content.clone());
        if previous != self.last_read || previous == self.last_handled {
            return vec![];
        }
        let reloaded = self.last_handled.replace(content.clone()).map(|_| "reloaded".to_owned());
        let text = content.map_err(std::io::Error::from).context("it can't be read");
        match text.and_then(|text| self.apply(&Fleet::parse(&text)?)) {
            Ok(changes) => reloaded.into_iter().chain(changes).collect(),
            Err(error) => vec![format!("not reloaded, so the previous values stay in use: {error:#}")],
        }
    }

    /// Applies all prices of a fleet or none, and describes the changes.
    fn apply(&self, fleet: &Fleet) -> anyhow::Result<Vec<String>> {
        let mut updates = vec![];
        let mut pending = vec![];
        for (started, sender) in &self.clusters {
            let name = &started.name;
            let cluster = fleet.clusters.iter().find(|cluster| cluster.name == *name);
            let cluster = cluster.with_context(|| format!("cluster {name} is missing; removing it needs a restart"))?;
            pending.extend(fixed_changes(started, cluster).map(|field| format!("{field} of cluster {name}")));
            updates.push((cluster, sender, cluster.info()?.prices));
        }
        pending.extend((fleet.gpu_models != self.started_with.gpu_models).then(|| "gpu-model".into()));
        pending.extend((fleet.topology != self.started_with.topology).then(|| "topology".into()));
        pending.extend((self.runs_whole_fleet && fleet.clusters.len() > updates.len()).then(|| "new clusters".into()));
        let mut messages = vec![];
        for (cluster, sender, prices) in updates {
            if sender.send_replace(prices.clone()) != prices {
                let all: Vec<_> = cluster.prices.iter().map(|(model, price)| format!("{model} = {price}")).collect();
                let all = if all.is_empty() { "none".into() } else { all.join(", ") };
                messages.push(format!("new prices of cluster {}: {all}", cluster.name));
            }
        }
        messages.extend((!pending.is_empty()).then(|| format!("these changes need a restart: {}", pending.join(", "))));
        Ok(messages)
    }
}

/// Returns the changed fields that are read only at the start.
fn fixed_changes(before: &Cluster, now: &Cluster) -> impl Iterator<Item = &'static str> {
    let Cluster {
        name: _,
        prices: _,
        region,
        zone,
        frameworks,
        named_only,
        nodes,
        node_groups,
        autoscaling,
        levels: _,
    } = now;
    let fields = [
        ("region", *region != before.region),
        ("zone", *zone != before.zone),
        ("frameworks", *frameworks != before.frameworks),
        ("named-only", *named_only != before.named_only),
        ("nodes", *nodes != before.nodes),
        ("node-group", *node_groups != before.node_groups),
        ("autoscaling", *autoscaling != before.autoscaling && !node_groups.is_empty()),
    ];
    fields.into_iter().filter_map(|(field, has_changed)| has_changed.then_some(field))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "[[cluster]]\nname = \"a\"\nregion = \"eu\"\n";

    fn file(price: &str) -> String {
        format!("{HEAD}prices = {{ H100 = {price} }}\n")
    }

    fn reloader() -> Reloader {
        Reloader::new(&Fleet::parse(&file("2")).unwrap(), None).unwrap()
    }

    fn price(reloader: &Reloader) -> u64 {
        reloader.clusters[0].1.borrow()[0].milli_per_gpu_hour
    }

    #[test]
    fn valid_half_of_a_file_is_ignored() {
        let mut reloader = reloader();
        for text in [HEAD.to_owned(), file("3")] {
            assert!(reloader.observe(Ok(text)).is_empty());
            assert_eq!(price(&reloader), 2_000);
        }
        assert_eq!(reloader.observe(Ok(file("3"))), ["new prices of cluster a: H100 = 3"]);
        assert_eq!(price(&reloader), 3_000);
    }

    #[test]
    fn broken_file_keeps_prices_and_is_reported_once() {
        let mut reloader = reloader();
        for (content, expected) in [
            (Ok(file("")), "line 4"),
            (Ok(file("-1")), "cluster a: the price of H100 is -1"),
            (Ok(file("3").replace("\"a\"", "\"b\"")), "cluster a is missing"),
            (Ok(String::new()), "missing field `cluster`"),
            (Err(ErrorKind::NotFound), "can't be read"),
        ] {
            let messages: Vec<_> = (0..4).flat_map(|_| reloader.observe(content.clone())).collect();
            assert!(matches!(&messages[..], [message] if message.contains(expected)), "{messages:?}");
            assert_eq!(price(&reloader), 2_000);
        }
    }
}
