//! `GET …/workloads/{name}/explain`: explains why a workload is queued, or why it runs where it does.

use axum::Json;
use axum::extract::{Path, Query};
use coordinator::handle::View;
use engine::plan;
use engine::reasons::Explanation;
use engine::state::Workload;
use protocol::control::DiskState;
use serde::Serialize;

use crate::Api;
use crate::errors::ApiError;
use crate::format;
use crate::objects::disk_state;
use crate::params::Params;
use crate::sign_in::{Session, Veil};
use crate::workloads::{key, no_workload};

/// An explanation in both forms.
#[derive(Debug, Serialize)]
pub struct ExplanationResponse {
    /// The explanation for programs.
    #[serde(flatten)]
    pub explanation: Explanation,
    /// The explanation for people.
    pub text: String,
}

/// `GET …/workloads/{name}/explain`
pub async fn get(
    api: Api,
    Path(path): Path<(String, String)>,
    Query(params): Query<Params>,
) -> Result<Json<ExplanationResponse>, ApiError> {
    let key = key(path)?;
    let tenant = api.tenant();
    let found =
        api.look_aside(params.consistency()?, key.clone(), move |view, workload| of(view, workload, tenant.as_deref()));
    let explanation = found.await?.ok_or_else(|| no_workload(&key))?;
    Ok(Json(ExplanationResponse { text: text(&explanation), explanation }))
}

/// Explains a workload, without the names that a tenant may not see.
pub fn of(view: &View<'_>, workload: &Workload, tenant: Option<&Session>) -> Explanation {
    let mut explanation = plan::explain_workload(view.state, view.capacity, view.memory, view.now, workload);
    for note in notes_of_agents(view, workload, &explanation) {
        explanation.summary += &format!("; {note}");
    }
    Veil::over(tenant, view.state, workload, explanation)
}

/// Returns what agents report about a wait. The planner doesn't know that, because it is not in the log.
fn notes_of_agents(view: &View<'_>, workload: &Workload, explanation: &Explanation) -> Vec<String> {
    let candidates = explanation.waiting.iter().flat_map(|waiting| &waiting.candidates);
    let full = candidates.filter(|candidate| disk_state(view, &candidate.cluster) == DiskState::Full);
    let disks = full.map(|candidate| format!("the disk of cluster {}'s agent is full", candidate.cluster));
    disks.chain(view.state.autoscaler_comment(workload.uid, &view.status.agent_setups)).collect()
}

/// Returns an explanation as lines of text.
pub fn text(explanation: &Explanation) -> String {
    let outline = explanation.outline();
    let mut lines = vec![outline.headline];
    for (heading, items) in [("What you can do:", &explanation.cures), ("Details:", &outline.details)] {
        lines.extend((!items.is_empty()).then(|| heading.to_owned()));
        lines.extend(items.iter().map(|item| format!("  {item}")));
    }
    if let Some(waiting) = &explanation.waiting {
        lines.push(format!(
            "Position {} of {} in the queue.",
            format::number(waiting.place),
            format::number(waiting.of)
        ));
        lines.extend(waiting.candidates.iter().map(|c| format!("  {c}")));
    }
    if let Some(decision) = &explanation.decision {
        lines.push("Choice of the cluster:".into());
        let chosen = decision.candidates.iter().enumerate();
        lines.extend(chosen.map(|(i, c)| format!("{} {}", if i == 0 { " *" } else { "  " }, c)));
        lines.extend(decision.omitted.map(|omitted| omitted.to_string()));
    }
    lines.push(String::new());
    lines.join("\n")
}
