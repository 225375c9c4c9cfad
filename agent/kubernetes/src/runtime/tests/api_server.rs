//! An API server in memory, as far as the runtime needs one. It stores objects, lists them by their
//! labels, and records every request that changes something. Its watches report nothing.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};

use http::{Method, Request, Response};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

/// The server, which has a node `n`. All clones share its objects.
#[derive(Clone)]
pub(crate) struct ApiServer {
    held: Arc<Mutex<Held>>,
}

impl Default for ApiServer {
    fn default() -> Self {
        let server = Self { held: Arc::default() };
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        server.put("nodes", json!({"metadata": {"name": "n"}, "status": status}));
        server
    }
}

#[derive(Default)]
struct Held {
    /// Objects with the plural names of their kinds.
    objects: Vec<(String, Value)>,
    changes: Vec<String>,
    version: u64,
}

/// The objects that a request is about.
struct RequestTarget {
    plural: String,
    namespace: Option<String>,
    name: Option<String>,
}

impl RequestTarget {
    /// Parses a path such as `/api/v1/namespaces/a/pods/b`.
    fn of(path: &str) -> Self {
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        // The prefix is `api/VERSION` or `apis/GROUP/VERSION`.
        let rest = &parts[if parts[0] == "api" { 2 } else { 3 }..];
        let (namespace, rest) = match rest {
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (Some((*namespace).to_owned()), rest),
            rest => (None, rest),
        };
        Self { plural: rest[0].to_owned(), namespace, name: rest.get(1).map(|name| (*name).to_owned()) }
    }

    fn has(&self, plural: &str, object: &Value) -> bool {
        let is = |field: &str, wanted: &Option<String>| {
            wanted.as_ref().is_none_or(|wanted| object["metadata"][field].as_str() == Some(wanted))
        };
        plural == self.plural && is("namespace", &self.namespace) && is("name", &self.name)
    }
}

impl ApiServer {
    fn lock(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap()
    }

    /// Returns a client of this server.
    pub(crate) fn client(&self) -> Client {
        let server = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let server = server.clone();
            async move { Ok::<_, Infallible>(server.answer(request).await) }
        });
        Client::new(service, "default")
    }

    /// Adds an object.
    pub(crate) fn put(&self, plural: &str, object: Value) {
        self.lock().objects.push((plural.to_owned(), object));
    }

    /// Returns all objects of a kind.
    pub(crate) fn all(&self, plural: &str) -> Vec<Value> {
        self.lock().objects.iter().filter(|(kind, _)| kind == plural).map(|(_, object)| object.clone()).collect()
    }

    /// Removes all objects of a kind.
    pub(crate) fn remove(&self, plural: &str) {
        self.lock().objects.retain(|(kind, _)| kind != plural);
    }

    /// Removes a label of all objects of a kind.
    pub(crate) fn remove_label(&self, plural: &str, label: &str) {
        for (_, object) in self.lock().objects.iter_mut().filter(|(kind, _)| kind == plural) {
            object["metadata"]["labels"].as_object_mut().unwrap().remove(label);
        }
    }

    /// Returns the requests that changed something, as `METHOD PATH`.
    pub(crate) fn changes(&self) -> Vec<String> {
        self.lock().changes.clone()
    }

    pub(crate) async fn answer(&self, request: Request<Body>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let query = head
            .uri
            .query()
            .unwrap_or_default()
            .replace("%2F", "/")
            .replace("%3D", "=")
            .replace("%2C", ",")
            .replace("%21", "!");
        if query.contains("watch=true") {
            return std::future::pending().await;
        }
        // It serves no kinds of operators.
        match head.uri.path() {
            "/apis" => return told(200, &json!({"groups": []})),
            path if path.ends_with("/selfsubjectrulesreviews") => return told(201, &json!({"spec": {}})),
            _ => {}
        }
        let body = body.collect_bytes().await.unwrap();
        let object = || serde_json::from_slice::<Value>(&body).unwrap();
        let place = RequestTarget::of(head.uri.path());
        let selector = query.split('&').find_map(|part| part.strip_prefix("labelSelector=")).unwrap_or_default();
        let is_tried = query.contains("dryRun=All");
        let mut held = self.lock();
        if head.method != Method::GET && !is_tried {
            held.changes.push(format!("{} {}", head.method, head.uri.path()));
        }
        let at = held.objects.iter().position(|(plural, object)| place.has(plural, object));
        match head.method {
            Method::GET if place.name.is_none() => {
                let items = held.objects.iter().filter(|(plural, o)| place.has(plural, o) && is_selected(o, selector));
                let items: Vec<&Value> = items.map(|(_, object)| object).collect();
                told(200, &json!({"metadata": {"resourceVersion": held.version.to_string()}, "items": items}))
            }
            Method::GET => at.map_or_else(|| refused(404, "NotFound"), |at| told(200, &held.objects[at].1)),
            Method::POST => {
                let mut object = object();
                let named = RequestTarget { name: object["metadata"]["name"].as_str().map(str::to_owned), ..place };
                if held.objects.iter().any(|(plural, there)| named.has(plural, there)) {
                    return refused(409, "AlreadyExists");
                }
                held.write(&mut object, &named);
                if !is_tried {
                    held.objects.push((named.plural, object.clone()));
                }
                told(201, &object)
            }
            Method::PUT => {
                let Some(at) = at else { return refused(404, "NotFound") };
                let mut object = object();
                held.write(&mut object, &place);
                held.objects[at].1 = object.clone();
                told(200, &object)
            }
            Method::DELETE => {
                held.objects.retain(|(plural, object)| !place.has(plural, object) || !is_selected(object, selector));
                told(200, &json!({"kind": "Status", "status": "Success"}))
            }
            other => panic!("{other} is not known here"),
        }
    }
}

impl Held {
    fn write(&mut self, object: &mut Value, place: &RequestTarget) {
        self.version += 1;
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        object["metadata"]["uid"] = json!(format!("uid-{}", self.version));
        object["metadata"]["namespace"] = json!(place.namespace);
    }
}

fn is_selected(object: &Value, selector: &str) -> bool {
    selector.split(',').filter(|wanted| !wanted.is_empty()).all(|wanted| {
        if let Some((label, value)) = wanted.split_once("!=") {
            return object["metadata"]["labels"][label] != value;
        }
        let (label, value) = wanted.split_once('=').map_or((wanted, None), |(label, value)| (label, Some(value)));
        let has = object["metadata"]["labels"][label].as_str();
        has.is_some() && value.is_none_or(|value| has == Some(value))
    })
}

fn told(code: u16, body: &Value) -> Response<Body> {
    Response::builder().status(code).body(Body::from(body.to_string().into_bytes())).unwrap()
}

fn refused(code: u16, reason: &str) -> Response<Body> {
    told(code, &json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": reason}))
}
