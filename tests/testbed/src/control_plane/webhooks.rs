//! Admission webhooks of operators. They are registered as in the operator's own manifests, but
//! with URLs on loopback instead of a service.

use k8s_openapi::ByteString;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::settings::Component;
use crate::build::Manifests;

const KINDS: [&str; 2] = ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"];

/// The server of an operator's webhooks.
pub(super) struct Server {
    pub component: Component,
    pub port: u16,
    /// The certificate of its CA.
    pub authority: Vec<u8>,
}

/// Creates the webhook configurations, or updates those of an earlier start with other ports.
pub(super) async fn register(client: &Client, manifests: Manifests, server: &Server) -> kube::Result<()> {
    for mut configuration in manifests.webhooks {
        redirect(&mut configuration, &manifests.definitions, server);
        let api = configurations(client, text(&configuration["kind"]));
        let name = text(&configuration["metadata"]["name"]);
        api.patch(name, &PatchParams::apply("testbed").force(), &Patch::Apply(&configuration)).await?;
    }
    Ok(())
}

/// Returns the paths of the webhooks that are registered for a port.
pub(super) async fn paths(client: &Client, port: u16) -> kube::Result<Vec<String>> {
    let origin = origin(port);
    let mut paths = vec![];
    for kind in KINDS {
        for configuration in configurations(client, kind).list(&ListParams::default()).await? {
            let urls = items(&configuration.data["webhooks"]).map(|webhook| text(&webhook["clientConfig"]["url"]));
            paths.extend(urls.filter_map(|url| url.strip_prefix(&origin)).map(str::to_owned));
        }
    }
    Ok(paths)
}

fn redirect(configuration: &mut Value, definitions: &[Value], server: &Server) {
    // Operators have the same names for their configurations until their installation adds a
    // prefix. Volcano's names are unique, and it looks them up.
    if server.component != Component::VolcanoWebhooks {
        let name = format!("{}-{}", server.component.name(), text(&configuration["metadata"]["name"]));
        configuration["metadata"]["name"] = name.into();
    }
    let Some(webhooks) = configuration["webhooks"].as_array_mut() else { return };
    // The training operator runs for only one of its kinds.
    let exists = |resource: &Value| {
        resource == "pods" || definitions.iter().any(|definition| definition["spec"]["names"]["plural"] == *resource)
    };
    webhooks.retain(|webhook| items(&webhook["rules"]).flat_map(|rule| items(&rule["resources"])).any(exists));
    for webhook in webhooks {
        let url = origin(server.port) + text(&webhook["clientConfig"]["service"]["path"]);
        webhook["clientConfig"] = json!({"url": url, "caBundle": ByteString(server.authority.clone())});
        // The maximum, for busy machines.
        webhook["timeoutSeconds"] = 30.into();
    }
}

fn origin(port: u16) -> String {
    format!("https://127.0.0.1:{port}")
}

fn configurations(client: &Client, kind: &str) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk("admissionregistration.k8s.io", "v1", kind);
    Api::all_with(client.clone(), &ApiResource::from_gvk(&kind))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
