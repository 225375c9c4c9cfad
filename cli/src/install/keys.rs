//! The identities of replicas and agents. Only their own keys leave the federation directory.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context;
use coordinator::identity::ca::{Ca, ExistingKey, LIFE_MS, REPLACE_ISSUER_MS, folder_name};
use coordinator::identity::renewal::RenewalIssuer;
use protocol::identity::Identity;
use protocol::ids::UnixMs;
use protocol::quic::{Holder, chain_of_pem};
use serde_json::{Value, json};

use super::target::{ACCESS_SECRET, AGENT_SECRET, Files, REPLICA_SECRETS, Target};
use super::values;
use crate::federation::Directory;
use crate::roles::rotation;

const IDENTITY_FILES: [&str; 5] = ["ca.pem", "cert.pem", "key.pem", "issuer.pem", "issuer.key"];

/// The treatment of an identity that the directory already has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// Its holder renews the certificate by itself, so a new one would only restart it.
    ByHolder,
    /// An old certificate is replaced.
    IfOld,
    /// The key is replaced.
    NewKey,
}

/// Returns a file's text, which is empty if it is missing.
pub fn file<'a>(files: &'a Files, name: &str) -> &'a str {
    files.get(name).map_or("", String::as_str)
}

/// Returns what an identity's certificate says.
pub fn holder(files: &Files) -> Option<Holder> {
    Holder::of(&chain_of_pem(file(files, "cert.pem")).ok()?).ok()
}

/// Returns the folder of an identity.
pub fn folder(directory: &Directory, identity: &Identity) -> PathBuf {
    directory.path.join("ca").join(folder_name(identity))
}

/// Reads those files of an identity that exist.
pub fn read(directory: &Directory, identity: &Identity) -> anyhow::Result<Files> {
    let folder = folder(directory, identity);
    let existing = IDENTITY_FILES.into_iter().filter(|name| folder.join(name).exists());
    existing.map(|name| Ok((name.to_owned(), access::read(&folder.join(name))?))).collect()
}

/// Refuses a cluster whose keys are not from this directory.
pub fn check_federation(directory: &Directory, target: &Target) -> anyhow::Result<()> {
    let site = &target.site;
    for secret in REPLICA_SECRETS.into_iter().chain([AGENT_SECRET, ACCESS_SECRET]) {
        let Some(files) = target.secret(secret) else { continue };
        let authority = directory.path.join(if secret == ACCESS_SECRET { "access" } else { "ca" });
        if !authority.join("ca.pem").exists() {
            refuse!(
                "{site} already belongs to a federation, but its CA is not in {}: name the directory with its `ca` \
                 and `access` with --dir. If that is lost, see docs/tasks/install.md#if-the-directory-is-lost",
                authority.display()
            );
        }
        if !rotation::knows(&authority, file(&files, "ca.pem"))? {
            refuse!(
                "{site} belongs to another federation, or {directory} is an outdated copy: the Secret {secret} has \
                 an unknown CA. Check --context and --dir"
            );
        }
    }
    Ok(())
}

/// Refuses to put an older key back, since it has probably been revoked.
pub fn check_current(directory: &Directory, identity: &Identity, deployed: Option<&Files>) -> anyhow::Result<()> {
    if let Some((own, deployed)) = holder(&read(directory, identity)?).zip(deployed.and_then(holder))
        && deployed.public_key != own.public_key
        && deployed.issued > own.issued
    {
        refuse!(
            "the cluster has a newer key than {}: use the latest copy of the directory, or delete that folder to get \
             a new key",
            folder(directory, identity).display()
        );
    }
    Ok(())
}

/// Creates the CA if there is none.
pub fn create_ca(directory: &Directory) -> anyhow::Result<()> {
    let folder = directory.path.join("ca");
    if !folder.join("ca.pem").exists() {
        // An interruption must not leave half a CA.
        let unfinished = tempfile::TempDir::with_prefix_in(".ca-", &directory.path)?;
        Ca::open(unfinished.path())?;
        std::fs::rename(unfinished.path(), &folder).with_context(|| format!("{} lacks ca.pem", folder.display()))?;
    }
    Ok(())
}

/// Returns the files of an identity. The root key is read only if something has to be signed.
pub fn provide(directory: &Directory, identity: &Identity, renewal: Renewal) -> anyhow::Result<Files> {
    let authority = directory.path.join("ca");
    let roots = access::read(&authority.join("ca.pem"))?;
    let files = read(directory, identity)?;
    let now = UnixMs::from(SystemTime::now());
    let is_usable = holder(&files).is_some_and(|holder| match renewal {
        Renewal::ByHolder => true,
        Renewal::IfOld => !holder.needs_renewal(now),
        Renewal::NewKey => false,
    });
    let needs_issuer = matches!(identity, Identity::Replica(_)) && !has_issuer(&folder(directory, identity), now)?;
    if is_usable && !needs_issuer && file(&files, "ca.pem") == roots {
        return Ok(files);
    }
    let existing = if renewal == Renewal::NewKey { ExistingKey::Replace } else { ExistingKey::Keep };
    let ca = Ca::open(&authority).with_context(|| format!("the root key is needed to sign for {identity}"))?;
    ca.issue_for(identity, existing, LIFE_MS)?;
    read(directory, identity)
}

fn has_issuer(folder: &Path, now: UnixMs) -> anyhow::Result<bool> {
    let due = now.plus(REPLACE_ISSUER_MS);
    Ok(RenewalIssuer::load(folder)?.is_some_and(|issuer| issuer.expires() > due))
}

/// Returns the SHA-256 of some Secrets.
pub fn digest(secrets: &[Files]) -> String {
    access::secret::hash(&json!(secrets).to_string())
}

/// Makes a role's pods restart whenever these Secrets change, because they read them only at their start.
pub fn restart_on_change(values: &mut Value, role: &str, secrets: &[Files]) {
    values::set(values, role, json!({"podAnnotations": {"checksum/secrets": digest(secrets)}}));
}
