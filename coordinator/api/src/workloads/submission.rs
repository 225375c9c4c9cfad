//! Reads the body of a submission. Plain workloads and lists of them are parsed directly, because
//! they are what is submitted at high rates. Everything else is read as the CLI reads a file.

use manifest::{Budget, Context, Entry, Problem, Source, json_repeats_key};
use protocol::api::{API_VERSION, WorkloadObject};
use protocol::ids::Namespace;
use protocol::kinds::Catalog;
use protocol::workload::{SpecError, is_native};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::Api;
use crate::body::RequestBody;
use crate::errors::ApiError;

/// The kinds of a list.
const LISTS: [&str; 2] = ["List", "WorkloadList"];

/// The workloads of a request.
pub enum Submitted {
    Single(Box<Entry>),
    /// The items of a list, or the workloads of several documents.
    List(Vec<Entry>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    #[serde(rename = "apiVersion")]
    _api_version: Option<IgnoredAny>,
    #[serde(rename = "metadata")]
    _metadata: Option<IgnoredAny>,
    kind: String,
    items: Vec<WorkloadObject>,
}

/// The fields that tell which reader a document needs.
#[derive(Deserialize)]
#[serde(expecting = "a workload or a list")]
struct Head {
    kind: Option<String>,
    #[serde(default)]
    metadata: HeadMetadata,
    #[serde(default)]
    items: Vec<Head>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", expecting = "a mapping")]
struct HeadMetadata {
    generate_name: Option<IgnoredAny>,
}

impl Head {
    fn is_list(&self) -> bool {
        self.kind.as_deref().is_some_and(|kind| LISTS.contains(&kind))
    }

    /// Returns true if it has only workloads with names.
    fn is_plain(&self) -> bool {
        if self.is_list() {
            return self.items.iter().all(Head::is_plain);
        }
        self.kind.as_deref().is_none_or(|kind| kind == "Workload") && self.metadata.generate_name.is_none()
    }
}

/// Reads a submission. `namespace` is that of the request's path.
pub async fn read(api: &Api, body: RequestBody, namespace: Option<&Namespace>) -> Result<Submitted, ApiError> {
    // Most submissions are one small workload, which is not worth a change of threads.
    if !body.is_large()
        && let Ok(Some(single)) = read_single(&body)
    {
        return Ok(single);
    }
    let namespace = namespace.cloned();
    let read = move |catalog: &Catalog| {
        let namespace = namespace.as_ref().map(|name| (name, "the namespace in the path"));
        match read_directly(&body)? {
            Some(submitted) => Ok(submitted),
            None => read_as_file(body.list_bytes()?, Context { namespace, models: None, catalog: Some(catalog) }),
        }
    };
    // The fleet's own kinds take a read of the state, so they are fetched only if the built-in ones don't suffice.
    let with_built_in = move || {
        let catalog = Catalog::default();
        (read(&catalog), catalog.has_missed().then_some(read))
    };
    match api.compute(with_built_in).await? {
        (result, None) => result,
        (_, Some(read)) => {
            let catalog = super::admission::fleet_catalog(api).await?;
            api.compute(move || read(&catalog)).await?
        }
    }
}

/// Reads one document that has only workloads with names. Returns `None` for a body that needs the reader of files.
fn read_directly(body: &RequestBody) -> Result<Option<Submitted>, ApiError> {
    // Long lists are parsed only once. For other bodies this stops at the first unknown field.
    let list_error = match body.parse_workloads::<List>() {
        Ok(list) if LISTS.contains(&list.kind.as_str()) => return Ok(entries(body, list.items).map(Submitted::List)),
        other => other.err(),
    };
    let result = match (body.parse_list::<Head>(), list_error) {
        (Ok(head), _) if !head.is_plain() => Ok(None),
        (Ok(head), Some(error)) if head.is_list() => Err(error),
        (Ok(_), _) => read_single(body),
        (Err(error), _) if is_meant_as_json(body) => Err(error),
        (Err(_), _) => Ok(None),
    };
    // The reader of files accepts a repeated key, with a warning.
    if matches!(result, Err(ApiError::Malformed(_))) && repeats_json_key(body) { Ok(None) } else { result }
}

fn read_single(body: &RequestBody) -> Result<Option<Submitted>, ApiError> {
    // Only the reader of files warns of these. It would split a list, whose items could then no longer share anchors.
    if body.yaml().is_some_and(|text| manifest::has_invisible(text) || text.contains("<<:")) {
        return Ok(None);
    }
    let entry = entries(body, vec![body.parse_workload()?]).and_then(|mut entries| entries.pop());
    Ok(entry.map(|entry| Submitted::Single(Box::new(entry))))
}

/// Completes the parsed workloads. Returns `None` if a manifest among them may have lost a repeated key.
fn entries(body: &RequestBody, mut workloads: Vec<WorkloadObject>) -> Option<Vec<Entry>> {
    if workloads.iter().any(|workload| workload.spec.manifest.is_some()) && repeats_json_key(body) {
        return None;
    }
    if let Some(text) = body.yaml() {
        manifest::reread_kubernetes_parts(text, workloads.iter_mut().map(|workload| &mut workload.spec));
    }
    Some(workloads.into_iter().map(Entry::from).collect())
}

fn repeats_json_key(body: &RequestBody) -> bool {
    let Some(text) = body.text().filter(|_| body.yaml().is_none()) else { return false };
    // The quick search also finds repeats in what is no JSON, such as a printed Python dictionary.
    json_repeats_key(text.as_bytes()) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Returns true if a body that can't be parsed is broken JSON. Others are files, which clients send without their type.
fn is_meant_as_json(body: &RequestBody) -> bool {
    let Some(text) = body.text().filter(|_| body.yaml().is_none()) else { return false };
    let mut words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    let is_manifest = !text.contains(API_VERSION) && words.any(is_native);
    !is_manifest && !text.contains("\n---") && !manifest::has_invisible(text)
}

fn read_as_file(body: &[u8], context: Context<'_>) -> Result<Submitted, ApiError> {
    let source = [Source::within(Budget::LIST, "body", None, body.to_vec()).map_err(|problem| error(&[problem]))?];
    let mut entries = manifest::read_workloads(&source, context).map_err(|problems| error(&problems))?;
    Ok(match entries.len() {
        1 if !source[0].has_list && context.namespace.is_some() => Submitted::Single(Box::new(entries.remove(0))),
        _ => Submitted::List(entries),
    })
}

fn error(problems: &[Problem]) -> ApiError {
    let lines = manifest::first_of(problems);
    if problems.iter().any(|problem| problem.is_malformed) {
        return ApiError::Malformed(lines.join("; "));
    }
    let fault = |p: &Problem| SpecError { field: p.field.clone(), problem: format!("{} ({})", p.what, p.place()) };
    ApiError::Invalid {
        kind: "Workload",
        name: "body".into(),
        faults: problems[..lines.len()].iter().map(fault).collect(),
    }
}
