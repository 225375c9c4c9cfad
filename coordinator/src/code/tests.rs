#![allow(clippy::unwrap_used)]

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

fn namespace(name: &str) -> Namespace {
    Namespace::new(name).unwrap()
}

fn index(chunks: &[&[u8]]) -> Index {
    Index { chunks: chunks.iter().map(|chunk| Chunk::of(chunk)).collect() }
}

async fn upload(store: &Store, name: &str, chunks: &[&[u8]]) -> Result<Location, CodeError> {
    for position in store.register(&namespace(name), &index(chunks)).await? {
        store.put(&namespace(name), ContentKind::Chunk, chunks[position as usize].to_vec().into()).await?;
    }
    Ok(Location::index(&namespace(name), index(chunks).digest()))
}

#[tokio::test]
async fn namespaces_share_no_chunks() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(CodeSettings::default(), folder.path()).unwrap();
    upload(&store, "a", &[b"one", b"two"]).await.unwrap();
    assert_eq!(store.register(&namespace("a"), &index(&[b"new", b"two"])).await.unwrap(), [0]);
    assert_eq!(store.register(&namespace("b"), &index(&[b"one", b"two"])).await.unwrap(), [0, 1]);
}

#[tokio::test]
async fn sweep_keeps_used_and_recent_code() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(CodeSettings::default(), folder.path()).unwrap();
    let used = upload(&store, "a", &[b"shared", b"used"]).await.unwrap();
    let unused = upload(&store, "a", &[b"shared", b"unused"]).await.unwrap();
    let stranger = folder.path().join(FOLDER).join("notes.txt");
    std::fs::write(&stranger, "not ours").unwrap();
    store.sweep(&[].into(), |_| DAY).await.unwrap();
    store.get(&unused).await.unwrap();
    store.sweep(&[used].into(), |_| Duration::ZERO).await.unwrap();
    assert!(matches!(store.get(&unused).await, Err(CodeError::Gone)));
    assert_eq!(store.register(&namespace("a"), &index(&[b"shared", b"used", b"unused"])).await.unwrap(), [2]);
    assert!(stranger.exists());
}

#[tokio::test]
async fn sweep_deletes_more_than_one_batch() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(CodeSettings::default(), folder.path()).unwrap();
    let chunks = folder.path().join(FOLDER).join("a/chunks");
    std::fs::create_dir_all(&chunks).unwrap();
    (0..1_100_u32).for_each(|number| std::fs::write(chunks.join(Digest::of(&number.to_be_bytes()).hex()), "").unwrap());
    store.sweep(&[].into(), |_| DAY).await.unwrap();
    assert_eq!(std::fs::read_dir(chunks).unwrap().count(), 0);
}

#[tokio::test]
async fn limits_refuse_code_before_its_upload() {
    let folder = tempfile::tempdir().unwrap();
    let settings = CodeSettings { max_bytes: 150_000, max_bytes_of_namespace: 120_000, ..CodeSettings::default() };
    let store = Store::open(settings, folder.path()).unwrap();
    upload(&store, "a", &[&[1; 100_000]]).await.unwrap();
    for (name, flag) in [("a", "--max-code-of-namespace"), ("b", "--max-code")] {
        let refused = store.register(&namespace(name), &index(&[&[2; 100_000]])).await.unwrap_err().to_string();
        assert!(refused.ends_with(flag), "{refused}");
        assert!(store.put(&namespace(name), ContentKind::Chunk, vec![2; 100_000].into()).await.is_err());
    }
    store.sweep(&[].into(), |_| Duration::ZERO).await.unwrap();
    upload(&store, "b", &[&[2; 100_000]]).await.unwrap();
}

#[tokio::test]
async fn damaged_chunk_is_uploaded_again() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(CodeSettings::default(), folder.path()).unwrap();
    upload(&store, "a", &[b"one"]).await.unwrap();
    let chunk = Location::chunk(&namespace("a"), Digest::of(b"one"));
    std::fs::write(folder.path().join(FOLDER).join(chunk.path()), "eno").unwrap();
    assert!(matches!(store.get(&chunk).await, Err(CodeError::Gone)));
    upload(&store, "a", &[b"one"]).await.unwrap();
    assert_eq!(store.get(&chunk).await.unwrap(), "one");
}

#[tokio::test]
async fn alias_keeps_its_newest_version_until_it_expires() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(CodeSettings::default(), folder.path()).unwrap();
    let location = Location::alias(&namespace("a"), "tool.whl");
    let alias = |version: u64| Alias { version, index: Digest::of(&version.to_be_bytes()) };
    for version in [9, 10, 8] {
        store.put_alias(&location, alias(version)).await.unwrap();
    }
    store.sweep(&[].into(), |_| DAY).await.unwrap();
    assert_eq!(Alias::parse(&store.get(&location).await.unwrap()), Some(alias(10)));
    store.sweep(&[].into(), |_| Duration::ZERO).await.unwrap();
    assert!(matches!(store.get(&location).await, Err(CodeError::Gone)));
}
