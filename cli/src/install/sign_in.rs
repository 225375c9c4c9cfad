//! The coordinators' sign-in Secret, which mirrors the folder `access/coordinator`.

use access::Verified;
use protocol::quic::chain_of_pem;
use tidewater_client::Url;

use super::keys::{digest, file};
use super::session::Session;
use super::target::{ACCESS_SECRET, Files};
use crate::commands::access::certificates;
use crate::federation::{ApiRoute, Directory};

/// The API's certificate and the admin's are renewed this long before they expire.
const RENEW_WITHIN_SECONDS: u64 = 60 * 86_400;

/// Returns false for an installation that never had sign-in. An upgrade must not lock its users out.
pub fn is_on(session: &Session<'_>) -> bool {
    !session.target.has_coordinators()
        || session.target.secret(ACCESS_SECRET).is_some()
        || session.record.access_digest.is_some()
}

/// Refuses to overwrite changes that were made in the cluster, or from another copy of the directory.
pub fn check_unchanged(session: &Session<'_>) -> anyhow::Result<()> {
    let Some(deployed) = session.target.secret(ACCESS_SECRET) else { return Ok(()) };
    let own = read(&session.directory)?;
    let differing: Vec<&str> =
        deployed.keys().filter(|name| own.get(*name) != deployed.get(*name)).map(|name| &**name).collect();
    if !differing.is_empty() && session.record.access_digest != Some(digest(std::slice::from_ref(&deployed))) {
        refuse!(
            "the Secret {ACCESS_SECRET} has changes that {}/access/coordinator lacks, in {}: copy them there, or \
             give them up with --discard-changes",
            session.directory,
            differing.join(", ")
        );
    }
    Ok(())
}

/// Refuses files with which the coordinators would not start, or that they must not get.
pub fn check_files(directory: &Directory) -> anyhow::Result<()> {
    let files = read(directory)?;
    for root in ["ca/ca.key", "access/ca.key"] {
        let Ok(key) = access::read(&directory.path.join(root)) else { continue };
        if let Some((name, _)) = files.iter().find(|(_, text)| text.contains(key.trim())) {
            refuse!(
                "{directory}/access/coordinator/{name} contains the root key {root}, which no server may get: remove it"
            );
        }
    }
    if files.contains_key("access.yaml")
        && let Err(error) = access::config::Config::load(&directory.path.join("access/coordinator/access.yaml"))
    {
        refuse!("{error}");
    }
    Ok(())
}

/// Creates or renews the certificates as necessary. Returns the Secret's files, and how to reach the API with them.
pub fn provide(directory: &Directory, url: Option<&Url>) -> anyhow::Result<(Files, ApiRoute)> {
    let files = read(directory)?;
    let own = own_certificate(&files);
    if own.is_none() && files.contains_key("access.yaml") {
        anyhow::ensure!(
            url.is_none(),
            "--url would replace your own tls.crt: change the URL in the kubeconfigs instead"
        );
        return Ok((files, ApiRoute::Url));
    }
    let folder = directory.path.join("access");
    // This file is written last.
    let users = tidewater_client::Config { kubeconfig: Some(folder.join("users.kubeconfig")), ..Default::default() };
    let has_url = users.find_server().is_ok_and(|users| url.is_none_or(|url| users.server.parse().as_ref() == Ok(url)));
    let is_valid = own.is_some_and(|own| own.expires > access::now() + RENEW_WITHIN_SECONDS);
    if !(has_url && is_valid && directory.admin_kubeconfig().exists()) {
        certificates::write_all(&folder, url.cloned(), Vec::new())?;
    }
    Ok((read(directory)?, ApiRoute::Tunnel))
}

/// Returns the API's certificate, unless the user has replaced it by one of their own.
fn own_certificate(files: &Files) -> Option<Verified> {
    let chain = chain_of_pem(file(files, "tls.crt")).ok()?;
    access::tls::user_of(chain.first()?).filter(|subject| subject.user.name == "tidewater")
}

fn read(directory: &Directory) -> anyhow::Result<Files> {
    let folder = directory.path.join("access/coordinator");
    let mut files = Files::new();
    if folder.exists() {
        for entry in std::fs::read_dir(folder)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_temporary = name.starts_with(['.', '#']) || name.ends_with('~') || name.ends_with(".half");
            if entry.path().is_file() && !is_temporary {
                files.insert(name, access::read(&entry.path())?);
            }
        }
    }
    Ok(files)
}
