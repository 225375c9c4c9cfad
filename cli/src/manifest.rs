//! Parsing and validation of manifests. All files are checked before anything is sent. Errors name
//! file, line and field.

pub mod config;
mod explain;
mod list;
mod locate;
mod source;

use std::collections::BTreeMap;
use std::path::Path;

use protocol::api::{API_VERSION, WorkloadObject};
use protocol::ids::Namespace;
use protocol::workload::{SpecError, is_native, workload_of};

use crate::client::default_namespace;
use crate::exit::Failure;
use locate::Tree;
pub use source::make_absolute;
use source::{Document, Source};

/// Reads the workloads of all files (`-` is standard input), or returns the problems of all files.
/// `namespace` is the one of the command line.
pub fn read(files: &[String], namespace: Option<&Namespace>) -> Result<Vec<WorkloadObject>, Failure> {
    let (mut workloads, mut problems) = (vec![], vec![]);
    let mut first_uses: BTreeMap<(Namespace, String), String> = BTreeMap::new();
    for file in files {
        let source = match Source::read(file) {
            Ok(source) => source,
            Err(problem) => {
                problems.push(problem);
                continue;
            }
        };
        for document in &source.documents {
            match workload(document, namespace, &source.directory) {
                Ok((workload, line)) => {
                    let place = format!("{}:{line}", source.name);
                    let key = (named(&workload), workload.metadata.name.to_string());
                    if let Some(first) = first_uses.insert(key, place.clone()) {
                        let name = &workload.metadata.name;
                        problems.push(format!("{place}: metadata.name: {name} was already used at {first}"));
                    }
                    workloads.push(workload);
                }
                Err(found) => problems.extend(found.into_iter().map(|p| p.in_file(&source.name, document))),
            }
        }
    }
    if problems.is_empty() { Ok(workloads) } else { Err(first_of(problems)) }
}

/// Reads the objects of all files, or returns the problems of all files.
fn read_each<T>(files: &[String], read: impl Fn(&Document) -> Result<T, Vec<Problem>>) -> Result<Vec<T>, Failure> {
    let (mut objects, mut problems) = (vec![], vec![]);
    for file in files {
        match Source::read(file) {
            Ok(source) => {
                for document in &source.documents {
                    match read(document) {
                        Ok(object) => objects.push(object),
                        Err(found) => problems.extend(found.into_iter().map(|p| p.in_file(&source.name, document))),
                    }
                }
            }
            Err(problem) => problems.push(problem),
        }
    }
    if problems.is_empty() { Ok(objects) } else { Err(first_of(problems)) }
}

/// Returns the first problems. A generated file repeats one mistake thousands of times.
fn first_of(mut problems: Vec<String>) -> Failure {
    const SHOWN: usize = 30;
    if let Some(more @ 2..) = problems.len().checked_sub(SHOWN) {
        problems.truncate(SHOWN);
        problems.push(format!("and {more} more problems"));
    }
    Failure::Input(problems)
}

fn named(workload: &WorkloadObject) -> Namespace {
    workload.metadata.namespace.clone().unwrap_or_else(default_namespace)
}

/// A problem in a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Problem {
    /// Line and column, from 1; `None` if the problem has no position.
    at: Option<(u64, u64)>,
    /// The path of the field; empty for the whole document.
    field: String,
    /// The problem and how to correct it.
    what: String,
}

impl Problem {
    fn in_file(self, file: &str, document: &Document) -> String {
        let before = |line| if line == document.first_line + 1 { document.first_column } else { 0 };
        let place = self.at.map(|(line, column)| format!(":{line}:{}", column + before(line))).unwrap_or_default();
        let field = if self.field.is_empty() { String::new() } else { format!("{}: ", self.field) };
        format!("{file}{place}: {field}{}", self.what)
    }
}

/// Parses a document as a workload, and returns it with the line on which it begins.
fn workload(
    document: &Document,
    namespace: Option<&Namespace>,
    directory: &Path,
) -> Result<(WorkloadObject, u64), Vec<Problem>> {
    let tree = Tree::of(&document.text).map_err(|e| vec![explain::yaml(&e, None, document)])?;
    let at = |field: &str| tree.find(field).map(|(line, column)| (line + document.first_line, column));
    let problem_at = |p: SpecError| Problem { at: at(&p.field), field: p.field, what: p.problem };
    let parse_error = |e: serde_saphyr::Error| vec![explain::yaml(&e, Some(&tree), document)];
    let mut workload: WorkloadObject = match tree.scalar("kind").is_some_and(is_native) {
        true => {
            let object = serde_saphyr::from_str_with_options(&document.text, source::kubernetes_options());
            let read = workload_of(&object.map_err(parse_error)?);
            read.map_err(|problems| problems.into_iter().map(problem_at).collect::<Vec<_>>())?
        }
        false => {
            kind(&tree, document, &["Workload"])?;
            serde_saphyr::from_str_with_options(&document.text, source::options()).map_err(parse_error)?
        }
    };
    let mut problems: Vec<Problem> = workload.spec.problems().into_iter().map(problem_at).collect();
    if let Some(wanted) = namespace
        && let Some(written) = workload.metadata.namespace.replace(wanted.clone())
        && written != *wanted
    {
        let what = format!("it is {written}, but --namespace is {wanted}: leave one of them out");
        problems.push(Problem { at: at("metadata.namespace"), field: "metadata.namespace".into(), what });
    }
    workload.metadata.namespace.get_or_insert_with(default_namespace);
    forget_server(&mut workload);
    if let Err(what) = source::make_absolute(&mut workload.spec.working_dir, directory) {
        problems.push(Problem { at: at("spec.workingDir"), field: "spec.workingDir".into(), what });
    }
    let line = tree.start().0 + document.first_line;
    problems.sort_by_key(|problem| problem.at);
    if problems.is_empty() { Ok((workload, line)) } else { Err(problems) }
}

/// Removes what only the server writes, so that the output of `get -o yaml` can be submitted as a
/// new workload. A uid that its author has chosen stays.
fn forget_server(workload: &mut WorkloadObject) {
    workload.status = None;
    let metadata = &mut workload.metadata;
    if metadata.resource_version.take().is_some() | metadata.creation_timestamp.take().is_some() {
        metadata.uid = None;
    }
    metadata.deletion_timestamp = None;
}

/// Checks that a document is of one of these kinds. This comes before all other checks, because the
/// fields of other kinds would only cause misleading errors.
fn kind(tree: &Tree, document: &Document, kinds: &[&str]) -> Result<(), Vec<Problem>> {
    let kinds_or = kinds.join(" or ");
    let start = |tree: &Tree| Some((tree.start().0 + document.first_line, tree.start().1));
    if !tree.is_map() {
        let what = format!(
            "expected a {kinds_or}: a mapping with apiVersion: {API_VERSION}, kind: {kinds_or}, metadata and spec"
        );
        return Err(vec![Problem { at: start(tree), field: String::new(), what }]);
    }
    let mut problems = vec![];
    for (field, wanted) in [("apiVersion", &[API_VERSION][..]), ("kind", kinds)] {
        let expected = wanted.join(" or ");
        match tree.scalar(field) {
            Some(text) if wanted.contains(&text) => {}
            Some(text) => {
                let at = tree.find(field).map(|(line, column)| (line + document.first_line, column));
                problems.push(Problem { at, field: field.into(), what: format!("it is {text:?}: write {expected}") });
            }
            None => {
                let what = format!("it is missing: write {field}: {expected}");
                problems.push(Problem { at: start(tree), field: field.into(), what });
            }
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const GOOD: &str = "apiVersion: tidewater.dev/v1\nkind: Workload\nmetadata: {name: good}\nspec:\n  env: {A: b}\n  batch:\n    \
                        command: [echo, 'hi']\n    groups:\n    - {count: 2, cpu: 1, memory: 1Gi, gpus: 1, gpu: [H100]}\n";

    fn check(text: &str) -> Result<WorkloadObject, Vec<String>> {
        let document = Document { text: text.to_owned(), first_line: 0, first_column: 0 };
        let read = workload(&document, None, Path::new("/here")).map(|(workload, _)| workload);
        read.map_err(|problems| problems.into_iter().map(|p| p.in_file("m", &document)).collect())
    }

    #[test]
    fn whatever_one_slip_makes_of_a_manifest_is_read_or_told_in_single_lines_with_their_place() {
        let mut problem_at = 0;
        for i in 0..GOOD.len() {
            for slip in ["", "\t", ":", "- ", "{", "]", "'", "&a ", "*a", "!!x ", "\n", "\u{0}", "9", "ß"] {
                let text = format!("{}{slip}{}", &GOOD[..i], &GOOD[i + 1..]);
                let Err(problems) = check(&text) else { continue };
                assert!(!problems.is_empty(), "{text}");
                for problem in problems {
                    problem_at += 1;
                    assert!(!problem.contains('\n'), "{problem:?} for {text}");
                    assert!(problem.starts_with("m:"), "{problem:?} for {text}");
                }
            }
        }
        assert!(problem_at > 1_000, "the slips hardly hurt: {problem_at}");
    }

    #[test]
    fn a_manifest_cut_anywhere_is_no_workload_or_a_whole_one() {
        for i in 0..GOOD.len() {
            if let Ok(workload) = check(&GOOD[..i]) {
                assert!(workload.spec.problems().is_empty());
            }
        }
    }

    #[test]
    fn what_the_server_wrote_is_dropped_and_what_the_writer_wrote_stays() {
        let uid = "0190a0b0-0000-7000-8000-000000000001";
        let own = check(&GOOD.replace("name: good", &format!("name: good, uid: {uid}"))).unwrap();
        assert_eq!(own.metadata.uid.unwrap().to_string(), uid);
        let printed =
            check(&GOOD.replace("name: good", &format!("name: good, uid: {uid}, resourceVersion: '7'"))).unwrap();
        assert_eq!((printed.metadata.uid, printed.metadata.resource_version), (None, None));
    }
}
