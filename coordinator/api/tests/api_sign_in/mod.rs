//! The API with sign-in. The issuer is that of `dev --secure`; the system tests use those of others.

mod console;
mod issuers;
mod limits;
mod matrix;
mod min_run_time;
mod samples;
mod sessions;
mod spans;
mod tokens;
mod usage;
mod visibility;

use std::sync::Arc;
use std::time::Duration;

use access::audit::AuditLog;
use access::config::Config;
use access::dev_issuer::DevIssuer;
use api::sign_in::Gate;
use api::{ROOT, Settings};
use coordinator::code::{CodeSettings, CodeStore};
use engine::commands::Command;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::api_core::http::{Answer, Served, Streamed, serve};
use crate::api_core::{Core, info, node};

pub use samples::native;

/// A federation with 8 GPUs, the pools `ml`, `ml/research` and `other`, and the admin `root`.
struct Site {
    core: Core,
    api: Served,
    issuer: Arc<DevIssuer>,
    stop_issuer: CancellationToken,
    root: String,
    _folder: tempfile::TempDir,
}

fn object(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "tidewater.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Returns a workload with 8 GPUs, with these fields besides.
fn job(name: &str, mut spec: Value) -> Value {
    spec["batch"] =
        json!({"command": ["run", format!("{name}-command")], "groups": [{"cpu": 1, "memory": "1Gi", "gpus": 8}]});
    object("Workload", name, spec)
}

impl Site {
    async fn start() -> Self {
        Self::with_limits("{requestsPerSecond: 100000}").await
    }

    async fn with_limits(limits: &str) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, stop_issuer) = (listener.local_addr().unwrap(), CancellationToken::new());
        let issuer = DevIssuer::new(format!("http://{address}"));
        tokio::spawn(api::server::serve(listener, None, issuer.routes(), Default::default(), stop_issuer.clone()));
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("access.yaml");
        let issuers = format!(
            "[{{url: 'http://{address}', clientId: tidewater, cli: {{clientId: desktop, publicSecret: open}}}}]"
        );
        std::fs::write(&file, format!("issuers: {issuers}\nadmins: [{{kind: User, name: root}}]\nlimits: {limits}"))
            .unwrap();
        let gate = Gate::new(Config::load(&file).unwrap(), || AuditLog::open(folder.path()), address).unwrap();

        let core = Core::start();
        core.handle.propose(Command::RaiseLevel { to: engine::Level(4) }).await.unwrap();
        core.join(info("east", "eu", &["H100"]), vec![node("gpu-1", Some("H100"), 8)]).await;
        let code = CodeStore::open(CodeSettings::default(), folder.path(), core.handle.clone(), vec![]).unwrap();
        let api = serve(&core, Settings { gate: Some(gate), code: Some(code), ..Settings::default() }).await;
        let site =
            Self { root: issuer.sign(&issuer.claims("root", &[])), core, api, issuer, stop_issuer, _folder: folder };
        site.until_accepted(&site.root).await;
        for (name, spec) in [
            ("ml", json!({})),
            ("research", json!({"parent": "ml", "preemptionWithin": "byPriority"})),
            ("other", json!({})),
        ] {
            site.create("resourcepools", object("ResourcePool", name, spec)).await;
        }
        site
    }

    async fn finish_upgrade(&self) {
        self.core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    }

    /// Waits until the issuer's key for a token has been fetched.
    async fn until_accepted(&self, token: &str) {
        for _ in 0..200 {
            if self.get(token, "/auth/whoami").await.code == 200 {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("the token is not accepted: {}", self.get(token, "/auth/whoami").await.body);
    }

    fn token(&self, user: &str) -> String {
        self.issuer.sign(&self.issuer.claims(user, &[]))
    }

    /// Gives a user a binding of the same name, and returns the user's token.
    async fn user(&self, name: &str, role: &str, mut scope: Value) -> String {
        (scope["role"], scope["subjects"]) = (json!(role), json!([{"kind": "User", "name": name}]));
        self.create("accessbindings", object("AccessBinding", &name.replace('/', "-"), scope)).await;
        self.token(name)
    }

    async fn create(&self, path: &str, object: Value) {
        let created = self.ask(&self.root, "POST", &format!("…/{path}"), &object).await;
        assert_eq!(created.code, 201, "{}", created.body);
    }

    /// Creates a token for automation, and returns its text.
    async fn create_token(&self, creator: &str, request: Value) -> String {
        let created = self.ask(creator, "POST", "/auth/tokens", &request).await;
        created.json()["token"].as_str().unwrap_or_else(|| panic!("{}", created.body)).to_owned()
    }

    async fn ask(&self, token: &str, method: &str, path: &str, body: &Value) -> Answer {
        let (bearer, body) = (format!("Bearer {token}"), if body.is_null() { String::new() } else { body.to_string() });
        let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let headers = [("content-type", content_type), ("authorization", bearer.as_str())];
        self.api.ask(method, &path.replace('…', ROOT), &headers[..1 + usize::from(!token.is_empty())], &body).await
    }

    async fn get(&self, token: &str, path: &str) -> Answer {
        self.ask(token, "GET", path, &Value::Null).await
    }

    async fn stream(&self, token: &str, path: &str) -> Streamed {
        self.api.stream_with("GET", &path.replace('…', ROOT), &[("authorization", &format!("Bearer {token}"))]).await
    }
}
