//! Uploads of working directories, modules and wheels. Each is stored unopened, as an archive of one file with an alias.
//! A job's `spec.code` joins those that it uses, and its agent hands them to its Ray cluster.

use axum::body::{Body, BodyDataStream, Bytes, HttpBody};
use code_archive::{Chunk, Digest, Index, MAX_CHUNK, around_file};
use coordinator::code::{CodeError, CodeStore};
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt};
use protocol::ids::Namespace;
use protocol::workload::{MAX_RAY_PACKAGES, is_ray_package};

use super::{Address, quoted};
use crate::Api;
use crate::dry_run::DryRun;
use crate::errors::ApiError;
use crate::workloads::code::store;

/// The largest package, as in Ray.
const MAX_BYTES: usize = 100 << 20;
/// The part of an upload that is in memory at once.
const BATCH_BYTES: usize = 4 * MAX_CHUNK;
/// The most bytes that are read of a refused upload. Ray's client makes no larger packages.
const MAX_DISCARDED: usize = 512 << 20;
/// Begins the names that Ray's client derives from a package's content.
const HASHED: &str = "_ray_pkg_";
/// Begins each zip file, and so each wheel.
const ZIP: &[u8] = b"PK";

fn check_name(name: &str) -> Result<(), ApiError> {
    match is_ray_package(name) {
        true => Ok(()),
        false => Err(ApiError::Malformed(format!("package {}: write the name of a .zip or .whl file", quoted(name)))),
    }
}

/// Returns the name of the user's own package. A name proves nothing about its content, so a shared one would let
/// anybody in the namespace choose the code that others run.
fn alias(api: &Api, name: &str) -> String {
    api.session().map_or_else(|| name.to_owned(), |session| format!("{}/{name}", session.caller.qualified_name()))
}

/// `GET /api/packages/gcs/{name}`: tells the client whether it can skip an upload.
pub(super) async fn get(api: Api, Address { namespace, name, .. }: Address) -> Result<(), ApiError> {
    check_name(&name)?;
    let store = store(&api)?;
    // A wheel keeps its name when it is built again, so the stored one may be outdated.
    if !name.starts_with(HASHED) {
        return Err(ApiError::NotFound(format!("package {name} is not named by its content: upload it for each job")));
    }
    match Box::pin(store.resolve(&namespace, &alias(&api, &name))).await {
        Err(CodeError::Gone) => Err(ApiError::NotFound(format!("package {name} does not exist"))),
        found => Ok(found.map(drop)?),
    }
}

/// `PUT /api/packages/gcs/{name}`
pub(super) async fn put(api: Api, address: Address, dry_run: DryRun, body: Body) -> Result<(), ApiError> {
    let Address { namespace, name, .. } = address;
    check_name(&name)?;
    api.note_objects([(format!("{namespace}/{name}"), None)]);
    dry_run.refuse_for("uploads")?;
    let upload = Upload { api: &api, store: store(&api)?, namespace: &namespace, name: &name };
    let is_too_large = body.size_hint().lower() > MAX_BYTES as u64;
    let mut content = body.into_data_stream();
    let stored = if is_too_large { Err(upload.too_large()) } else { Box::pin(upload.receive(&mut content)).await };
    if stored.is_err() {
        // The client reads the response only after it has sent everything, and would see a broken connection instead.
        let mut discarded = 0;
        while discarded < MAX_DISCARDED
            && let Some(Ok(piece)) = content.next().await
        {
            discarded += piece.len();
        }
    }
    stored
}

struct Upload<'a> {
    api: &'a Api,
    store: &'a CodeStore,
    namespace: &'a Namespace,
    name: &'a str,
}

impl Upload<'_> {
    fn too_large(&self) -> ApiError {
        ApiError::TooLarge(format!(
            "package {} has more than {} MiB: leave large files out with `excludes` in the runtime environment",
            self.name,
            MAX_BYTES >> 20
        ))
    }

    async fn receive(&self, content: &mut BodyDataStream) -> Result<(), ApiError> {
        let unreadable = |error| ApiError::Malformed(format!("the body could not be read: {error}"));
        let mut chunks = vec![];
        let mut batch = vec![];
        let mut size = 0;
        while let Some(piece) = content.try_next().await.map_err(unreadable)? {
            size += piece.len();
            if size > MAX_BYTES {
                return Err(self.too_large());
            }
            batch.extend_from_slice(&piece);
            while batch.len() > BATCH_BYTES {
                let rest = batch.split_off(BATCH_BYTES);
                let full = std::mem::replace(&mut batch, rest);
                self.check_start(&chunks, &full)?;
                // A batch has an index of its own, which keeps a sweep from deleting its chunks during the upload.
                let parts = self.cut(full).await?;
                let index = Index { chunks: parts.iter().map(|(chunk, _)| *chunk).collect() };
                self.keep(&index, parts).await?;
                chunks.extend(index.chunks);
            }
        }
        self.check_start(&chunks, &batch)?;
        let (before, after) = around_file(self.name, size).map_err(|error| ApiError::Malformed(error.to_string()))?;
        batch.extend(after);
        let mut parts = self.cut(batch).await?;
        let header = Chunk::of(&before);
        chunks.insert(0, header);
        chunks.extend(parts.iter().map(|(chunk, _)| *chunk));
        parts.push((header, before.into()));
        let index = Index { chunks };
        self.keep(&index, parts).await?;
        Ok(self.store.set_alias(self.namespace, &alias(self.api, self.name), index.digest()).await?)
    }

    fn check_start(&self, earlier: &[Chunk], batch: &[u8]) -> Result<(), ApiError> {
        match earlier.is_empty() && !batch.starts_with(ZIP) {
            true => Err(ApiError::Malformed(format!("package {}: the body is not a zip file", self.name))),
            false => Ok(()),
        }
    }

    async fn cut(&self, batch: Vec<u8>) -> Result<Vec<(Chunk, Bytes)>, ApiError> {
        let batch = Bytes::from(batch);
        let cut = move || batch.chunks(MAX_CHUNK).map(|part| (Chunk::of(part), batch.slice_ref(part))).collect();
        self.api.compute(cut).await
    }

    /// Registers an index, and stores those of its parts that are missing.
    async fn keep(&self, index: &Index, parts: Vec<(Chunk, Bytes)>) -> Result<(), CodeError> {
        let mut missing = self.store.register(self.namespace, index).await?;
        for (chunk, content) in parts {
            if missing.remove(&chunk) {
                self.store.put(self.namespace, content).await?;
            }
        }
        Ok(())
    }
}

/// Returns the archive with a job's packages. Later uploads under their names do not change it.
pub(super) async fn join(api: &Api, namespace: &Namespace, names: &[String]) -> Result<Option<Digest>, ApiError> {
    if names.is_empty() {
        return Ok(None);
    }
    if names.len() > MAX_RAY_PACKAGES {
        return Err(ApiError::Malformed(format!(
            "runtime_env: it uses {} uploaded packages; at most {MAX_RAY_PACKAGES} are allowed: put modules into the \
             working directory",
            names.len()
        )));
    }
    names.iter().try_for_each(|name| check_name(name))?;
    let store = store(api)?;
    let parts = try_join_all(names.iter().map(|name| resolve(api, namespace, name))).await?;
    let index = Index { chunks: parts.into_iter().flat_map(|part| part.chunks).collect() };
    if names.len() > 1 {
        store.register(namespace, &index).await?;
    }
    Ok(Some(index.digest()))
}

async fn resolve(api: &Api, namespace: &Namespace, name: &str) -> Result<Index, ApiError> {
    store(api)?.resolve(namespace, &alias(api, name)).await.map_err(|error| match error {
        CodeError::Gone => ApiError::Malformed(format!(
            "runtime_env: namespace {namespace} lacks package {name}, or it has expired: upload it again"
        )),
        error => error.into(),
    })
}
