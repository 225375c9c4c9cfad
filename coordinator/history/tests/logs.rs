//! The limits of the store for logs.

use std::time::SystemTime;

use history::logs::{FOLDER, LogSettings, LogStore, Part};
use protocol::ids::{AttemptId, AttemptNumber, Namespace, Uid, UnixMs};

use crate::world::DAY;

fn attempt(number: u32) -> AttemptId {
    AttemptId { workload: Uid(1), number: AttemptNumber(number) }
}

async fn kept(store: &LogStore, namespace: &Namespace) -> Vec<u32> {
    let mut numbers = vec![];
    for number in 0..9 {
        numbers.extend(store.get(namespace, attempt(number), Part::Main).await.unwrap().map(|_| number));
    }
    numbers
}

#[tokio::test]
async fn largest_namespace_loses_its_oldest_logs_and_all_expire() {
    let folder = tempfile::tempdir().unwrap();
    let store = LogStore::open(LogSettings { max_bytes: 60_000, ..LogSettings::default() }, folder.path()).unwrap();
    let [quiet, noisy] = ["quiet", "noisy"].map(|name| Namespace::new(name).unwrap());
    for (namespace, number) in std::iter::once((&quiet, 0)).chain((1..9).map(|number| (&noisy, number))) {
        store.put(namespace, attempt(number), Part::Main, vec![b'x'; 10_000]).await.unwrap();
    }
    let foreign = folder.path().join(FOLDER).join("noisy/notes.txt");
    std::fs::write(&foreign, "not a log").unwrap();
    let now = UnixMs::from(SystemTime::now());
    store.sweep(now).await.unwrap();
    assert_eq!((kept(&store, &quiet).await, kept(&store, &noisy).await), (vec![0], vec![5, 6, 7, 8]));

    store.sweep(now.plus(31 * DAY)).await.unwrap();
    assert_eq!((kept(&store, &quiet).await, kept(&store, &noisy).await), (vec![], vec![]));
    assert!(foreign.exists());
}
