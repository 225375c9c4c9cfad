//! The options that select workloads by their labels, their submitter and their phase.

use protocol::api::WorkloadObject;
use protocol::ids::WorkloadName;
use protocol::lifecycle::Phase;
use protocol::selector::{self, LABEL_SYNTAX, Test};
use tidewater_client::{Client, Scope};

use crate::args::Global;
use crate::render::workload::listed_phase;
use crate::render::{Out, progress};

/// Options that select workloads.
#[derive(Debug, clap::Args)]
pub struct Selection {
    /// Select by labels, such as team=vision,stage!=test
    #[arg(long, short = 'l', value_name = "SELECTOR", value_parser = Labels::parse)]
    selector: Option<Labels>,
    /// Select the workloads that you have submitted
    #[arg(long)]
    mine: bool,
    /// Select by phase, such as running or failed,cancelled
    #[arg(long, value_name = "PHASE", value_delimiter = ',', value_parser = phase)]
    phase: Vec<String>,
}

/// Returns the name of a phase as lists spell it.
fn phase(text: &str) -> Result<String, String> {
    let names = Vec::from_iter(Phase::ALL.iter().map(Phase::to_string).chain(["Held".into(), "Scheduled".into()]));
    let found = names.iter().find(|name| name.eq_ignore_ascii_case(text));
    found.cloned().ok_or_else(|| format!("write one of {}", names.join(", ").to_lowercase()))
}

#[derive(Debug, Clone, Default)]
struct Labels(Vec<(String, Test)>);

impl Labels {
    fn parse(text: &str) -> Result<Self, &'static str> {
        let terms = selector::terms(text).map(|term| selector::label(term).map(|(key, test)| (key.to_owned(), test)));
        terms.collect::<Option<_>>().map(Self).ok_or(LABEL_SYNTAX)
    }
}

/// A selection whose user is known.
pub struct Filter {
    labels: Labels,
    submitter: Option<String>,
    phases: Vec<String>,
}

impl Filter {
    pub fn accepts(&self, object: &WorkloadObject) -> bool {
        let submitter = object.status.as_ref().and_then(|status| status.submitted_by.as_ref());
        self.submitter.as_ref().is_none_or(|user| submitter == Some(user))
            && (self.phases.is_empty() || self.phases.iter().any(|phase| phase == listed_phase(object)))
            && self.labels.0.iter().all(|(key, test)| test.accepts(object.metadata.labels.get(key).map(String::as_str)))
    }
}

impl Selection {
    pub fn is_given(&self) -> bool {
        self.mine || self.selector.is_some() || !self.phase.is_empty()
    }

    pub async fn filter(&self, client: &Client) -> anyhow::Result<Filter> {
        let mut submitter = None;
        if self.mine {
            let user = client.whoami().await.map_err(|error| match error.code() {
                None | Some(429 | 500..) => anyhow::Error::from(error),
                Some(_) => anyhow::anyhow!("--mine needs sign-in: {error}"),
            })?;
            submitter = Some(user.submitter.clone().unwrap_or_else(|| user.user.clone()));
        }
        Ok(Filter { labels: self.selector.clone().unwrap_or_default(), submitter, phases: self.phase.clone() })
    }

    /// Returns the given names, or else those of the selected workloads in the namespace that meet a condition.
    pub async fn names(
        &self,
        given: &[WorkloadName],
        client: &Client,
        global: &Global,
        out: &Out,
        condition: fn(&WorkloadObject) -> bool,
    ) -> anyhow::Result<Vec<WorkloadName>> {
        if !self.is_given() {
            return Ok(given.to_vec());
        }
        let filter = self.filter(client).await?;
        let mut pages = client.pages(&Scope::Namespace(global.namespace()));
        let mut names = vec![];
        while let Some(page) = progress::with_spinner("waiting for the server", pages.next()).await? {
            let selected = page.items.into_iter().filter(|object| filter.accepts(object) && condition(object));
            names.extend(selected.map(|object| object.metadata.name));
        }
        if names.is_empty() {
            out.note(&format!("No such workloads in namespace {}.", global.namespace()));
        }
        Ok(names)
    }
}
