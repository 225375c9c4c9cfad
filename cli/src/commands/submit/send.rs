//! Sends workloads, many of them in lists, and prints each as it is accepted.

use protocol::api::{MAX_LIST_BYTES, MAX_LIST_ITEMS, SubmissionResult, WorkloadObject};
use protocol::ids::{WorkloadKey, WorkloadName};
use tidewater_client::{Client, ClientError, ListOptions, Submitted, default_namespace};

use crate::args::Format;
use crate::exit::Failure;
use crate::manifest::{Digests, Entry};
use crate::render::{Out, progress};

/// The fewest workloads that are worth a list.
const SHORTEST_LIST: usize = 10;
/// The size of a list as JSON, in bytes. It is far below the limit, so that other clients hardly wait.
const LIST_BYTES: usize = 512 * 1024;

/// The policy for the other workloads if the server rejects one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnRejection {
    /// The workloads before the rejected one are submitted.
    Stop,
    /// None is submitted.
    SubmitNothing,
    /// All are submitted.
    KeepGoing,
}

struct Sender<'a> {
    client: &'a Client,
    out: &'a Out,
    on_rejection: OnRejection,
    /// The text after the name of an accepted workload.
    outcome: &'static str,
    total: usize,
    accepted: Vec<WorkloadKey>,
    first_rejection: Option<ClientError>,
}

/// Sends all workloads, and returns their names. Fails if any is rejected.
pub async fn all(
    client: &Client,
    workloads: &mut [Entry],
    on_rejection: OnRejection,
    out: &Out,
) -> anyhow::Result<Vec<WorkloadKey>> {
    // With `KeepGoing`, the workload that brings a content may be rejected, and others still need it.
    if on_rejection != OnRejection::KeepGoing {
        let mut digests = Digests::default();
        for Entry { workload, .. } in &mut *workloads {
            let namespace = workload.metadata.namespace.clone().unwrap_or_else(default_namespace);
            digests.send_once(&namespace, &mut workload.spec.objects, |_| false);
        }
    }
    let (workloads, total) = (&*workloads, workloads.len());
    let mut sender = Sender::new(client, out, on_rejection, "created", total);
    if on_rejection == OnRejection::SubmitNothing && total > 1 {
        check_one_list(workloads, "--atomic")?;
        let results = sender.request_list(workloads).await?;
        sender.take_results(workloads, results)?;
        return Ok(sender.accepted);
    }
    let mut rest = workloads;
    while let Some(next) = rest.split_off(..fitting(rest, LIST_BYTES).max(1)) {
        sender.send(next).await?;
    }
    sender.finish()
}

/// Lets the server check all workloads in one list, so that later ones can depend on earlier ones.
pub async fn dry_run(client: &Client, workloads: &[Entry], on_rejection: OnRejection, out: &Out) -> anyhow::Result<()> {
    check_one_list(workloads, "--dry-run")?;
    let mut sender = Sender::new(client, out, on_rejection, "created (dry run)", workloads.len());
    let results = progress::with_spinner("waiting for the server", client.dry_run(workloads, sender.options())).await?;
    sender.take_results(workloads, results)?;
    sender.finish().map(drop)
}

fn check_one_list(workloads: &[Entry], option: &str) -> Result<(), Failure> {
    if workloads.len() > MAX_LIST_ITEMS || fitting(workloads, MAX_LIST_BYTES) < workloads.len() {
        let mib = MAX_LIST_BYTES >> 20;
        return Err(Failure::input(format!(
            "{option} takes at most {MAX_LIST_ITEMS} workloads and {mib} MiB: submit fewer at once"
        )));
    }
    Ok(())
}

/// Returns how many of the first workloads fit into this many bytes of JSON.
fn fitting(workloads: &[Entry], bytes: usize) -> usize {
    let sizes = workloads.iter().map(|workload| serde_json::to_vec(workload).map_or(0, |json| json.len() + 1));
    sizes.scan(bytes, |left, size| left.checked_sub(size).map(|rest| *left = rest)).count()
}

/// Returns true if the server has turned the request down, rather than failed to handle it.
fn is_rejection(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { status, .. } if status.code < 500 && status.code != 429)
}

impl<'a> Sender<'a> {
    fn new(client: &'a Client, out: &'a Out, on_rejection: OnRejection, outcome: &'static str, total: usize) -> Self {
        Self { client, out, on_rejection, outcome, total, accepted: vec![], first_rejection: None }
    }

    fn finish(self) -> anyhow::Result<Vec<WorkloadKey>> {
        let Some(error) = self.first_rejection else { return Ok(self.accepted) };
        let rejected = self.total - self.accepted.len();
        Err(anyhow::Error::new(error)
            .context(format!("{rejected} of {} workloads were rejected; the first", self.total)))
    }

    fn options(&self) -> ListOptions {
        ListOptions { atomic: self.on_rejection != OnRejection::KeepGoing, objects: !self.out.for_people() }
    }

    async fn send(&mut self, workloads: &[Entry]) -> anyhow::Result<()> {
        if workloads.len() >= SHORTEST_LIST {
            match self.request_list(workloads).await {
                Ok(results) => return self.take_results(workloads, results),
                // Single requests get as far as the rejected workload, and work with servers that know no lists.
                Err(error) if is_rejection(&error) => {}
                Err(error) => {
                    let what = format!("{} workloads from {} on", workloads.len(), workloads[0].workload.metadata.name);
                    return Err(self.failure(error, &what));
                }
            }
        }
        for entry in workloads {
            match progress::with_spinner("waiting for the server", self.client.submit(entry)).await {
                Ok(Submitted { workload, warnings }) => {
                    self.accept(entry, &workload, &workload.metadata.name, &warnings)?
                }
                Err(error) => self.reject(&entry.workload, error)?,
            }
        }
        Ok(())
    }

    async fn request_list(&self, workloads: &[Entry]) -> Result<Vec<SubmissionResult>, ClientError> {
        progress::with_spinner("waiting for the server", self.client.submit_list(workloads, self.options())).await
    }

    fn take_results(&mut self, workloads: &[Entry], results: Vec<SubmissionResult>) -> anyhow::Result<()> {
        anyhow::ensure!(
            results.len() == workloads.len(),
            "the server sent {} results for {} workloads",
            results.len(),
            workloads.len()
        );
        workloads.iter().zip(results).try_for_each(|(entry, result)| match result.error {
            None => {
                self.accept(entry, result.object.as_deref().unwrap_or(&entry.workload), &result.name, &result.warnings)
            }
            Some(status) => self.reject(&entry.workload, ClientError::Refused { status, retried: false }),
        })
    }

    /// Prints an accepted workload. `name` is the one that the server gave it.
    fn accept(
        &mut self,
        entry: &Entry,
        workload: &WorkloadObject,
        name: &WorkloadName,
        warnings: &[String],
    ) -> anyhow::Result<()> {
        let (out, name) = (self.out, name.clone());
        entry.warnings.iter().for_each(|warning| out.warn(warning));
        warnings.iter().for_each(|warning| out.warn(&format!("{name}: {warning}")));
        if out.format == Format::Yaml && !self.accepted.is_empty() {
            out.print("---\n")?;
        }
        out.object(workload, || format!("workload/{name} {}\n", self.outcome))?;
        let namespace = workload.metadata.namespace.clone().unwrap_or_else(default_namespace);
        self.accepted.push(WorkloadKey { namespace, name });
        Ok(())
    }

    fn reject(&mut self, workload: &WorkloadObject, error: ClientError) -> anyhow::Result<()> {
        let name = &workload.metadata.name;
        if self.on_rejection != OnRejection::KeepGoing || !is_rejection(&error) {
            return Err(self.failure(error, &format!("workload {name}")));
        }
        self.out.warn(&format!("{name}: rejected: {error}"));
        self.first_rejection.get_or_insert(error);
        Ok(())
    }

    fn failure(&self, error: ClientError, what: &str) -> anyhow::Error {
        let (done, total) = (self.accepted.len(), self.total);
        let before = if total == 1 { String::new() } else { format!(" ({done} of {total} were accepted before it)") };
        anyhow::Error::new(error).context(format!("{what}{before}"))
    }
}
