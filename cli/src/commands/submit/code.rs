//! Uploads the directories that workloads name in `spec.code`, and replaces their paths by digests.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use indicatif::HumanBytes;
use protocol::code::DIGEST_PREFIX;
use protocol::ids::Namespace;
use tidewater_client::{Client, ClientError, Code, default_namespace};

use crate::exit::Failure;
use crate::manifest::Entry;
use crate::render::{Out, progress};

/// Reads all directories before it uploads the first. Without a client, nothing is uploaded.
pub async fn upload(client: Option<&Client>, entries: &mut [Entry], out: &Out) -> anyhow::Result<()> {
    let mut directories = BTreeMap::<String, Code>::new();
    let mut uploads = BTreeSet::new();
    for Entry { workload, .. } in entries {
        let Some(field) = workload.spec.code.as_mut().filter(|code| !code.starts_with(DIGEST_PREFIX)) else { continue };
        let path = field.clone();
        if !directories.contains_key(&path) {
            directories.insert(path.clone(), pack(path.clone(), out).await?);
        }
        *field = directories[&path].digest();
        workload.metadata.set_commit(directories[&path].commit());
        uploads.insert((workload.metadata.namespace.clone().unwrap_or_else(default_namespace), path));
    }
    for (namespace, path) in uploads {
        send(client, &namespace, &directories[&path], out).await?;
    }
    Ok(())
}

/// Uploads a directory. Without a client, it lists the files instead.
pub async fn send(client: Option<&Client>, namespace: &Namespace, code: &Code, out: &Out) -> anyhow::Result<()> {
    let noun = if code.files() == 1 { "file" } else { "files" };
    let summary = format!("code: {} {noun}, {}", code.files(), HumanBytes(code.size()));
    let Some(client) = client else {
        out.note(&format!("{summary} (not uploaded)"));
        code.paths().iter().for_each(|path| out.note(&format!("  {}", printable(path))));
        return Ok(());
    };
    let bar = progress::transfer("uploading code");
    let uploading = client.upload(namespace, code, |progress| {
        bar.set_length(progress.total);
        bar.set_position(progress.sent);
    });
    let sent = Box::pin(uploading).await;
    bar.finish_and_clear();
    match sent {
        Ok(0) => out.note(&format!("{summary}, already there")),
        Ok(bytes) => out.note(&format!("{summary}, {} uploaded", HumanBytes(bytes))),
        Err(ClientError::Refused { status, .. }) if status.code == 404 => {
            anyhow::bail!("the coordinators can't store code: upgrade them to 0.3.0 or later")
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn printable(path: &Path) -> String {
    path.to_string_lossy().escape_debug().to_string()
}

/// Reads a directory, and says what is missing from it.
pub async fn pack(path: String, out: &Out) -> anyhow::Result<Code> {
    let packing = tokio::task::spawn_blocking(move || Code::pack(path));
    let code = progress::with_spinner("reading the code", packing).await?;
    let code = code.map_err(|error| Failure::input(format!("code: {error}")))?;
    if let [first, more @ ..] = code.outside_links() {
        let others = if more.is_empty() { String::new() } else { format!(", like {} more", more.len()) };
        out.warn(&format!("the link {first:?} leads out of the directory{others}: its target is not uploaded"));
    }
    if !code.skipped().is_empty() {
        // A project has a `__pycache__` in each of its directories.
        let names = BTreeSet::from_iter(code.skipped().iter().filter_map(|path| path.file_name()));
        let names = Vec::from_iter(names.into_iter().map(|name| printable(name.as_ref()))).join(", ");
        out.note(&format!("skipped environments and caches: {names} (`!NAME` in .tidewaterignore uploads one)"));
    }
    if let Some(error) = code.git_error() {
        out.warn(&format!("git can't list the tracked files, so all that .gitignore matches are left out: {error}"));
    }
    if code.files() == 0 {
        out.warn("the code has no files: check the directory and its .gitignore");
    }
    Ok(code)
}
