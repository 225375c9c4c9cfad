//! The output of `tidewater why`. For a queued workload it shows the obstacles in each cluster and
//! what would help, for a placed one the decision with the reason for each rank.

use protocol::api::reasons::Outline;
use protocol::api::reasons::{Avoided, Candidate, Decision, Grouped, Obstacle, Waiting};
use tidewater_client::WorkloadExplanation;

use super::table::{Table, Tone, cell, known};
use super::{Out, obstacle};

/// Formats an explanation.
pub fn text(name: &str, why: &WorkloadExplanation, out: &Out) -> String {
    // A newer server may send an explanation that this version does not know.
    let Some(explanation) = &why.explanation else { return format!("{}\n", why.text.trim_end()) };
    let name = out.heading(name);
    let Outline { headline, details } = explanation.outline();
    // Summaries of queued workloads and of schedules begin with their state; those of older servers don't.
    let mut text = if headline.starts_with("queued") || headline.starts_with("scheduled") {
        format!("{name} is {headline}\n")
    } else {
        format!("{name} is {:?}: {headline}\n", explanation.phase)
    };
    for (heading, items) in [("What you can do:", &explanation.cures), ("Details:", &details)] {
        if !items.is_empty() {
            text.push_str(&format!("\n{}\n  - {}\n", out.heading(heading), items.join("\n  - ")));
        }
    }
    if let Some(waiting) = &explanation.waiting {
        text.push_str(&waiting_text(waiting, out));
    }
    if let Some(decision) = &explanation.decision {
        text.push_str(&decision_text(decision, out));
    }
    text
}

fn waiting_text(waiting: &Waiting, out: &Out) -> String {
    let pool =
        if waiting.pool == *protocol::pool::DEFAULT { String::new() } else { format!(" of pool {}", waiting.pool) };
    let position = Grouped(waiting.place);
    let length = Grouped(waiting.of);
    let tasks = waiting.tasks_ahead.map(|tasks| format!("\nTasks of arrays ahead of it: {}", Grouped(tasks)));
    let tasks = tasks.unwrap_or_default();
    let mut text = format!("\nPosition in the queue{pool}: {position} of {length}{tasks}\n");
    let blocked: Vec<&Candidate> = waiting.candidates.iter().collect();
    if !blocked.is_empty() {
        text.push_str(&format!("\n{}\n", out.heading("Clusters:")));
        text.push_str(&obstacles(&blocked).indented(out));
    }
    text
}

/// Returns a table of clusters with their obstacles. The figures count members of the gang: how
/// many are needed, how many fit now, and how many would fit without running attempts, ghosts, sick
/// GPUs and other pods.
fn obstacles(candidates: &[&Candidate]) -> Table {
    let mut table = Table::new(&["CLUSTER", "#NEEDS", "#FITS", "#BUSY", "#GHOSTS", "#SICK", "#OTHERS", "WHY NOT"]);
    for candidate in candidates {
        let numbers: [Option<u32>; 6] = match candidate.obstacle.as_deref() {
            Some(Obstacle::NoRoom {
                needs,
                fits,
                held_by_ghosts,
                held_by_sick,
                held_by_foreign,
                held_by_attempts,
                ..
            }) => [*needs, *fits, *held_by_attempts, *held_by_ghosts, *held_by_sick, *held_by_foreign].map(Some),
            Some(Obstacle::TooSmall { needs, holds, .. }) => [Some(*needs), Some(*holds), None, None, None, None],
            _ => [None; 6],
        };
        let why =
            candidate.obstacle.as_ref().map_or(("feasible".to_owned(), Tone::Good), |o| cell(obstacle::sentence(o)));
        let mut row = vec![cell(&candidate.cluster)];
        row.extend(numbers.map(known));
        row.push(why);
        table.row(row);
    }
    table
}

fn decision_text(decision: &Decision, out: &Out) -> String {
    let mut text = format!("\n{}\n", out.heading("Choice of the cluster:"));
    let mut headers = vec!["#RANK", "CLUSTER", "WHY"];
    headers.extend(out.wide().then_some("SCORE (LOWER IS BETTER, FIRST TERM COUNTS MOST)"));
    let mut table = Table::new(&headers);
    let mut unable = vec![];
    for (i, candidate) in decision.candidates.iter().enumerate() {
        let Some(verdict) = decision.verdict(i) else {
            unable.push(candidate);
            continue;
        };
        let tone = if i == 0 { Tone::Good } else { Tone::Plain };
        let mut row = vec![cell(i + 1), (candidate.cluster.to_string(), tone), cell(verdict)];
        if out.wide() {
            let terms: Vec<String> = candidate.score().map(|term| term.to_string()).collect();
            row.push(known(Some(terms.join(", ")).filter(|terms| !terms.is_empty())));
        }
        table.row(row);
    }
    if !table.is_empty() {
        text.push_str(&table.indented(out));
    }
    match decision.despite {
        Some(Avoided { is_quarantine: true, .. }) => {
            text.push_str("  A node there is quarantined, but it fits nowhere else.\n");
        }
        Some(Avoided { attempt, .. }) => {
            text.push_str(&format!("  Attempt {attempt} failed there recently, but it fits nowhere else.\n"));
        }
        None => {}
    }
    if !unable.is_empty() {
        text.push_str(&format!("\n{}\n", out.heading("Clusters that were not feasible:")));
        text.push_str(&obstacles(&unable).indented(out));
    }
    if let Some(omitted) = decision.omitted {
        text.push_str(&format!("\n{omitted}\n"));
    }
    text
}
