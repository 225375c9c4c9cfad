//! The CA of the API and its users. It is separate from that of coordinators and agents, so that no machine's
//! key opens the API, and no user's key joins the federation.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use serde_json::json;
use x509_parser::extensions::GeneralName;

use crate::{AccessError, read, write_private};

/// The group of the first admin. No issuer can claim it.
pub const ADMINS: &str = "tidewater:admins";
const YEAR: Duration = Duration::from_secs(365 * 86_400);
/// How long certificates are valid before their creation, for clocks that are behind.
const BACKDATED: Duration = Duration::from_secs(3_600);

/// The CA in a folder: `ca.pem` and `ca.key`. `coordinator/` in it has what coordinators need.
pub struct UserCa {
    folder: PathBuf,
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl UserCa {
    /// Opens the CA in a folder, or creates it.
    ///
    /// # Errors
    /// The error names the file.
    pub fn open(folder: &Path) -> Result<Self, AccessError> {
        let (certificate, key) = (folder.join("ca.pem"), folder.join("ca.key"));
        if certificate.exists() && !folder.join("coordinator").exists() {
            return Err(AccessError::of_file(
                folder,
                "it has another CA, and machines and users must not share one: choose a new directory",
            ));
        }
        if !certificate.exists() {
            std::fs::create_dir_all(folder.join("coordinator")).map_err(|cause| AccessError::of_file(folder, cause))?;
            let (pem, new_key) = create()?;
            write_private(&key, &new_key)?;
            write_private(&certificate, &pem)?;
        }
        let pem = read(&certificate)?;
        let key = KeyPair::from_pem(&read(&key)?).map_err(|cause| AccessError::of_file(&key, cause))?;
        // The file has two CAs while one replaces the other.
        let trusted = crate::client::certificates(&pem).map_err(|cause| AccessError::of_file(&certificate, cause))?;
        let own = trusted.iter().find(|ca| has_key(ca, &key));
        let own = own.ok_or_else(|| {
            AccessError::of_file(folder, "ca.key does not belong to ca.pem: restore both from a copy")
        })?;
        let issuer = Issuer::from_ca_cert_der(own, key).map_err(|cause| AccessError::of_file(&certificate, cause))?;
        Ok(Self { folder: folder.to_owned(), pem, issuer })
    }

    /// Returns the path of the coordinators' access file.
    pub fn access_file(&self) -> PathBuf {
        self.folder.join("coordinator/access.yaml")
    }

    /// Writes the API's certificate for these hosts and loopback, which is valid for a year.
    ///
    /// # Errors
    /// A host name is invalid, or a file can't be written.
    pub fn write_server(&self, hosts: &[String]) -> Result<(), AccessError> {
        let hosts: BTreeSet<String> =
            hosts.iter().cloned().chain(["localhost", "127.0.0.1"].map(String::from)).collect();
        let mut params = params("tidewater", None, YEAR);
        params.subject_alt_names = CertificateParams::new(Vec::from_iter(hosts)).map_err(failed)?.subject_alt_names;
        let (certificate, key) = self.sign(params, ExtendedKeyUsagePurpose::ServerAuth)?;
        for (name, text) in [("tls.key", &key), ("tls.crt", &certificate), ("ca.pem", &self.pem)] {
            write_private(&self.access_file().with_file_name(name), text)?;
        }
        Ok(())
    }

    /// Returns the hosts of the API's certificate, if it was written before.
    pub fn hosts(&self) -> Option<Vec<String>> {
        let pem = std::fs::read(self.access_file().with_file_name("tls.crt")).ok()?;
        let (_, pem) = x509_parser::pem::parse_x509_pem(&pem).ok()?;
        let certificate = pem.parse_x509().ok()?;
        let names = &certificate.subject_alternative_name().ok()??.value.general_names;
        let hosts = names.iter().filter_map(|name| match *name {
            GeneralName::DNSName(name) => Some(name.to_owned()),
            GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
            GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string()),
            _ => None,
        });
        Some(hosts.collect())
    }

    /// Returns the path of the kubeconfig without credentials.
    pub fn users_kubeconfig(&self) -> PathBuf {
        self.folder.join("users.kubeconfig")
    }

    /// Returns the URL in that kubeconfig, if it was written before.
    pub fn server(&self) -> Option<String> {
        let config: serde_json::Value = serde_saphyr::from_str(&read(&self.users_kubeconfig()).ok()?).ok()?;
        config["clusters"][0]["cluster"]["server"].as_str().map(str::to_owned)
    }

    /// Writes an access file for these certificates. `issuers` is YAML.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn write_access_file(&self, issuers: &str) -> Result<(), AccessError> {
        let tls = "tls: {certificate: tls.crt, key: tls.key, clientCA: ca.pem}";
        write_private(
            &self.access_file(),
            &format!("{tls}\nadmins:\n- {{kind: Group, name: \"{ADMINS}\"}}\nissuers: {issuers}\n"),
        )
    }

    /// Returns a kubeconfig with a new certificate for a user, or without credentials.
    ///
    /// # Errors
    /// The certificate can't be created.
    pub fn kubeconfig(
        &self,
        server: &str,
        user: Option<(&str, Option<&str>, Duration)>,
    ) -> Result<String, AccessError> {
        let credentials = match user {
            Some((name, group, life)) => {
                let (certificate, key) = self.sign(params(name, group, life), ExtendedKeyUsagePurpose::ClientAuth)?;
                json!({"client-certificate-data": STANDARD.encode(certificate), "client-key-data": STANDARD.encode(key)})
            }
            None => json!({"exec": {
                "apiVersion": "client.authentication.k8s.io/v1", "command": "tidewater", "args": ["credential"],
                "interactiveMode": "Never", "provideClusterInfo": true,
            }}),
        };
        let cluster = json!({"server": server, "certificate-authority-data": STANDARD.encode(&self.pem)});
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "tidewater",
            "clusters": [{"name": "tidewater", "cluster": cluster}],
            "contexts": [{"name": "tidewater", "context": {"cluster": "tidewater", "user": "tidewater"}}],
            "users": [{"name": "tidewater", "user": credentials}],
        });
        serde_saphyr::to_string(&config).map_err(failed)
    }

    /// Returns a kubeconfig with a new certificate for the first admin.
    ///
    /// # Errors
    /// The certificate can't be created.
    pub fn admin_kubeconfig(&self, server: &str) -> Result<String, AccessError> {
        self.kubeconfig(server, Some(("admin", Some(ADMINS), YEAR)))
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        purpose: ExtendedKeyUsagePurpose,
    ) -> Result<(String, String), AccessError> {
        (params.key_usages, params.extended_key_usages) = (vec![KeyUsagePurpose::DigitalSignature], vec![purpose]);
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(failed)?;
        Ok((params.signed_by(&key, &self.issuer).map_err(failed)?.pem(), key.serialize_pem()))
    }
}

/// Returns the certificate and the key of a new CA, in PEM.
///
/// # Errors
/// The certificate can't be created.
pub fn create() -> Result<(String, String), AccessError> {
    let key = KeyPair::generate().map_err(failed)?;
    // Verifiers look a CA up by its name, so a successor needs another one.
    let suffix: String = key.public_key_raw().iter().rev().take(4).map(|byte| format!("{byte:02x}")).collect();
    let mut params = params(&format!("tidewater-users-{suffix}"), None, 10 * YEAR);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok((params.self_signed(&key).map_err(failed)?.pem(), key.serialize_pem()))
}

fn has_key(certificate: &[u8], key: &KeyPair) -> bool {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    parsed.is_ok_and(|(_, parsed)| parsed.public_key().raw.ends_with(key.public_key_raw()))
}

fn params(name: &str, group: Option<&str>, life: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    if let Some(group) = group {
        params.distinguished_name.push(DnType::OrganizationName, group);
    }
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(crate::now());
    (params.not_before, params.not_after) = (now - BACKDATED, now + life.min(10 * YEAR));
    params
}

fn failed(cause: impl std::fmt::Display) -> AccessError {
    AccessError(format!("a certificate can't be created: {cause}"))
}
