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
use crate::body::{CheckedList, RequestBody};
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

/// The fields that tell how a document has to be read.
#[derive(Deserialize)]
struct Head {
    kind: Option<String>,
    #[serde(default)]
    metadata: HeadMetadata,
    #[serde(default)]
    items: Vec<Head>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct HeadMetadata {
    generate_name: Option<IgnoredAny>,
}

impl Head {
    fn is_list(&self) -> bool {
        self.kind.as_deref().is_some_and(|kind| LISTS.contains(&kind))
    }

    /// Returns true if it has only workloads with names.
    fn is_plain(&self) -> bool {
        match self.is_list() {
            true => self.items.iter().all(Head::is_plain),
            false => {
                self.kind.as_deref().is_none_or(|kind| kind == "Workload") && self.metadata.generate_name.is_none()
            }
        }
    }
}

/// Reads a submission. `namespace` is that of the request's path.
pub async fn read(api: &Api, body: RequestBody, namespace: Option<&Namespace>) -> Result<Submitted, ApiError> {
    // Most submissions are one small workload, which is not worth a change of threads.
    if !body.is_large()
        && let Ok(single) = single(&body)
        && !needs_text_warnings(&body)
    {
        return Ok(single);
    }
    let namespace = namespace.cloned();
    let read = move |catalog: &Catalog| {
        let namespace = namespace.as_ref().map(|name| (name, "the namespace in the path"));
        read_any(&body, Context { namespace, models: None, catalog: Some(catalog) })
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

fn read_any(body: &RequestBody, context: Context<'_>) -> Result<Submitted, ApiError> {
    let checked = body.check_list()?;
    match read_plain(body, &checked) {
        Ok(Some(submitted)) => Ok(submitted),
        Err(error) if !is_repeat(&error) => Err(error),
        _ => read_as_file(checked.bytes, context),
    }
}

/// Reads a single document that has only workloads with names. Returns `None` for any other body.
fn read_plain(body: &RequestBody, checked: &CheckedList<'_>) -> Result<Option<Submitted>, ApiError> {
    if needs_text_warnings(body) {
        return Ok(None);
    }
    // Long lists are parsed only once. For other bodies this stops at the first unknown field.
    let list_error = match checked.parse_workloads::<List>() {
        Ok(List { kind, mut items, .. }) if LISTS.contains(&kind.as_str()) => {
            reread_yaml(body, &mut items);
            return Ok(Some(Submitted::List(items.into_iter().map(Entry::from).collect())));
        }
        other => other.err(),
    };
    let is_list = match checked.parse::<Head>() {
        Ok(head) if head.is_plain() => head.is_list(),
        Ok(_) => return Ok(None),
        Err(error) if is_repeat(&error) || looks_like_file(checked.bytes) => return Ok(None),
        // The body is malformed either way. This only chooses the parser whose error says more.
        Err(_) => body.text().is_some_and(|text| text.contains("\"items\"") || text.contains("items:")),
    };
    match list_error {
        Some(error) if is_list => Err(error),
        _ => single(body).map(Some),
    }
}

/// Returns true if a body that is no single valid document should go to the reader of files. Only that reads UTF-16 and
/// several documents, and it has the better errors for invisible characters and Kubernetes manifests.
fn looks_like_file(body: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(body) else { return matches!(body, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) };
    let mut words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    text.contains("\n---") || manifest::has_invisible(text) || (!text.contains(API_VERSION) && words.any(is_native))
}

/// Returns true if the direct parsers might pass over something that only the reader of files reports.
fn needs_text_warnings(body: &RequestBody) -> bool {
    match body.yaml() {
        // That reader splits lists, so their items could no longer share anchors.
        Some(text) => !text.contains("items:") && (manifest::has_invisible(text) || text.contains("<<:")),
        None => body.text().is_some_and(|text| text.contains("\"manifest\"") && json_repeats_key(text.as_bytes())),
    }
}

/// Returns true if a parser stopped at a repeated key. Serde has no type for this error.
fn is_repeat(error: &ApiError) -> bool {
    matches!(error, ApiError::Malformed(text) if text.contains("duplicate field") || text.contains("duplicate mapping key"))
}

fn single(body: &RequestBody) -> Result<Submitted, ApiError> {
    let mut workload = [body.parse_workload()?];
    reread_yaml(body, &mut workload);
    let [workload] = workload;
    Ok(Submitted::Single(Box::new(workload.into())))
}

fn reread_yaml(body: &RequestBody, workloads: &mut [WorkloadObject]) {
    if let Some(text) = body.yaml() {
        manifest::reread_kubernetes_parts(text, workloads.iter_mut().map(|workload| &mut workload.spec));
    }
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
