//! What an operator needs in the API server before it starts.

use std::time::{Duration, Instant};

use http::Request;
use kube::Client;
use serde_json::Value;

use super::settings::Component;
use super::{ControlPlane, StartError, webhooks};

const PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// The time limit for the API server to serve a new resource.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl ControlPlane {
    /// Creates the custom resource definitions and webhook configurations of a component, if it has
    /// any.
    pub(super) async fn install(&self, component: Component) -> Result<(), StartError> {
        let Some(tool) = component.tool() else { return Ok(()) };
        let name = component.name();
        let manifests = self.binaries.manifests(tool)?;
        let served = serve(&self.client, &manifests.definitions).await;
        served.map_err(|cause| StartError::CustomResources { name, cause: Box::new(cause) })?;
        let Some(port) = self.ports.of_webhooks(component) else { return Ok(()) };
        let place = self.files.at("ca.crt");
        let authority = std::fs::read(&place).map_err(|cause| StartError::Folder { place, cause })?;
        let registered =
            webhooks::register(&self.client, manifests, &webhooks::Server { component, port, authority }).await;
        registered.map_err(|cause| StartError::Webhooks { name, cause: Box::new(cause) })
    }
}

/// Creates custom resource definitions. Returns once their resources can be discovered and listed.
pub(super) async fn serve(client: &Client, definitions: &[Value]) -> kube::Result<()> {
    for definition in definitions {
        match client.request::<Value>(post(definition)).await {
            Ok(_) => {}
            // It exists since an earlier start in this folder.
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            Err(error) => return Err(error),
        }
    }
    for (path, plural) in definitions.iter().flat_map(served) {
        until_listed(client, &path, &plural).await?;
    }
    Ok(())
}

/// Waits until a resource can be discovered and listed. The condition `Established` is not enough:
/// it is set before discovery knows the resource, and operators exit if they don't find theirs.
/// After that the API server still returns status 429 until it has filled its cache for the
/// resource, which starts with the first request.
async fn until_listed(client: &Client, path: &str, plural: &str) -> kube::Result<()> {
    let began = Instant::now();
    loop {
        let found = async {
            let found = lists(&client.request::<Value>(get(path)).await?, plural);
            if found {
                client.request::<Value>(get(&format!("{path}/{plural}?limit=1"))).await?;
            }
            Ok(found)
        };
        match found.await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 429 | 503) => {}
            Err(error) => return Err(error),
        }
        if began.elapsed() > TIMEOUT {
            let late = format!("{path}/{plural} is not served after {} s", TIMEOUT.as_secs());
            return Err(kube::Error::Service(late.into()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the path and resource name for each served version of a definition.
fn served(definition: &Value) -> Vec<(String, String)> {
    let spec = &definition["spec"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (group, plural) = (text(&spec["group"]), text(&spec["names"]["plural"]));
    let versions = spec["versions"].as_array().into_iter().flatten().filter(|version| version["served"] == true);
    versions.map(|version| (format!("/apis/{group}/{}", text(&version["name"])), plural.clone())).collect()
}

fn lists(list: &Value, plural: &str) -> bool {
    list["resources"].as_array().into_iter().flatten().any(|resource| resource["name"] == plural)
}

fn post(definition: &Value) -> Request<Vec<u8>> {
    let mut request = Request::new(definition.to_string().into_bytes());
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = http::Uri::from_static(PATH);
    request.headers_mut().insert("content-type", http::HeaderValue::from_static("application/json"));
    request
}

fn get(path: &str) -> Request<Vec<u8>> {
    let mut request = Request::new(vec![]);
    // Names from a definition contain only characters that are valid in a path.
    *request.uri_mut() = path.parse().unwrap_or_default();
    request
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Mutex;

    use http::Response;
    use kube::client::Body;
    use serde_json::json;

    use super::*;

    fn answer(code: u16, body: &Value) -> Response<Body> {
        let mut answer = Response::new(Body::from(body.to_string().into_bytes()));
        *answer.status_mut() = http::StatusCode::from_u16(code).unwrap_or_default();
        answer
    }

    #[tokio::test]
    async fn wait_polls_until_kind_is_listed() -> kube::Result<()> {
        let definition = json!({"spec": {
            "group": "ray.io", "names": {"plural": "rayjobs"}, "versions": [{"name": "v1", "served": true}],
        }});
        let refusal =
            |code: u16| json!({"kind": "Status", "status": "Failure", "reason": "", "message": "", "code": code});
        let kinds = json!({"resources": [{"name": "rayjobs"}]});
        let answers = [
            (201, json!({})),
            (404, refusal(404)),
            (200, json!({"resources": []})),
            (200, kinds.clone()),
            (429, refusal(429)),
            (200, kinds.clone()),
            (404, refusal(404)),
            (200, kinds),
            (200, json!({"items": []})),
        ];
        let left = std::sync::Arc::new(Mutex::new(answers.into_iter().collect::<std::collections::VecDeque<_>>()));
        let requests = left.clone();
        let server = tower::service_fn(move |request: Request<Body>| {
            let next = requests.lock().ok().and_then(|mut left| left.pop_front());
            let next = next.unwrap_or_else(|| (500, json!(format!("{} was asked too much", request.uri()))));
            async move { Ok::<_, Infallible>(answer(next.0, &next.1)) }
        });
        serve(&Client::new(server, "default"), &[definition]).await?;
        assert_eq!(left.lock().map(|left| left.len()).ok(), Some(0));
        Ok(())
    }
}
