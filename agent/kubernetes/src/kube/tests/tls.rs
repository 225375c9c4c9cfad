//! Connections to the API server: its certificates, and the delays that it asks for.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Mutex};

use kube::Client;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use rustls::crypto::ring;
use rustls::{ServerConfig, ServerConnection, Stream};
use rustls_pki_types::PrivateKeyDer;
use serde_json::json;

use super::server::kubeconfig_of;
use crate::kube::{connect, with_causes};

/// Returns the PEM text of a new certificate authority, and the TLS configuration of a server at
/// 127.0.0.1 that it vouches for.
fn new_authority() -> (String, Arc<ServerConfig>) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let pem = params.self_signed(&key).unwrap().pem();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::IpAddress([127, 0, 0, 1].into())];
    let certificate = params.signed_by(&key, &issuer).unwrap().der().clone();
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], PrivateKeyDer::Pkcs8(key.serialize_der().into()))
        .unwrap();
    (pem, Arc::new(config))
}

/// Serves one request per connection, each with the configuration that `tls` has then. Ends with
/// the test's process.
fn serve(tls: Arc<Mutex<Arc<ServerConfig>>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for tcp in listener.incoming() {
            let (mut tcp, config) = (tcp.unwrap(), tls.lock().unwrap().clone());
            let mut connection = ServerConnection::new(config).unwrap();
            let mut stream = Stream::new(&mut connection, &mut tcp);
            // Fails where the client refuses the certificate.
            if stream.read(&mut [0; 4096]).is_ok() {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok");
                connection.send_close_notify();
                let _ = connection.write_tls(&mut tcp);
            }
        }
    });
    address
}

async fn request(client: &Client) -> Result<String, String> {
    let request = http::Request::get("/version").body(vec![]).unwrap();
    client.request_text(request).await.map_err(|error| with_causes(&error))
}

fn write(file: &Path, text: &str) {
    // As a kubelet replaces it: whole.
    let new = file.with_extension("new");
    std::fs::write(&new, text).unwrap();
    std::fs::rename(new, file).unwrap();
}

#[tokio::test]
async fn client_reloads_rotated_cluster_ca() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ca.crt");
    let ((old, old_tls), (new, new_tls)) = (new_authority(), new_authority());
    write(&file, &old);
    let tls = Arc::new(Mutex::new(old_tls));
    let server = format!("https://{}", serve(tls.clone()));
    let cluster = json!({"server": server, "certificate-authority": file});
    let client = connect(&kubeconfig_of(dir.path(), cluster, json!({}))).await.unwrap();
    assert_eq!(request(&client).await.as_deref(), Ok("ok"));

    *tls.lock().unwrap() = new_tls;
    let error = request(&client).await.unwrap_err();
    assert!(error.contains("invalid peer certificate"), "{error}");
    write(&file, &new);
    assert_eq!(request(&client).await.as_deref(), Ok("ok"));

    // A file that is missing or half written changes nothing.
    write(&file, "-----BEGIN CERTIFICATE-----\n");
    assert_eq!(request(&client).await.as_deref(), Ok("ok"));
    std::fs::remove_file(&file).unwrap();
    assert_eq!(request(&client).await.as_deref(), Ok("ok"));
}

#[tokio::test]
async fn unknown_certificate_requires_skip_tls_verify() {
    let dir = tempfile::tempdir().unwrap();
    let server = format!("https://{}", serve(Arc::new(Mutex::new(new_authority().1))));
    let access =
        |skip: bool| kubeconfig_of(dir.path(), json!({"server": server, "insecure-skip-tls-verify": skip}), json!({}));
    assert_eq!(request(&connect(&access(true)).await.unwrap()).await.as_deref(), Ok("ok"));
    assert!(connect(&access(false)).await.is_err());
}

#[tokio::test]
async fn retry_after_header_reaches_caller() {
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let cluster = json!({"server": format!("http://{}", listener.local_addr().unwrap())});
    std::thread::spawn(move || {
        let (mut tcp, _) = listener.accept().unwrap();
        assert!(tcp.read(&mut [0; 4096]).unwrap() > 0);
        tcp.write_all(b"HTTP/1.1 429 Too Many Requests\r\nretry-after: 16\r\ncontent-length: 0\r\n\r\n").unwrap();
    });
    let client = connect(&kubeconfig_of(dir.path(), cluster, json!({}))).await.unwrap();
    let (response, delay) = crate::kube::with_retry_after(request(&client)).await;
    assert_eq!((response.is_err(), delay.map(|delay| delay.as_secs())), (true, Some(16)));
}
