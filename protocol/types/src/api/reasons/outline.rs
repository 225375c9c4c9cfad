//! Arranges an explanation for people: one short sentence first, and the details last.

use super::{Explanation, WaitCause};

/// The summary of an explanation in two parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outline {
    /// The main reason.
    pub headline: String,
    /// The other facts, without the position in the queue and the clusters, which have fields of their own.
    pub details: Vec<String>,
}

impl Explanation {
    /// Splits the summary into its main reason and the rest.
    pub fn outline(&self) -> Outline {
        let mut summary = self.summary.clone();
        if let Some(waiting) = &self.waiting
            && !matches!(waiting.cause, WaitCause::Backoff { .. })
        {
            summary = summary.replacen(&waiting.lead(), &format!("queued: {}", waiting.cause), 1);
        }
        let mut clauses = split_clauses(&summary);
        // An array's counts come before the reason why its next task waits.
        let of_task = |clause: &String| clause.starts_with("task ") && self.waiting.is_some();
        let headline = clauses.remove(clauses.iter().position(of_task).unwrap_or(0));
        let details = clauses.iter().map(|clause| clause.trim_start_matches("queued: ").to_owned()).collect();
        Outline { headline, details }
    }
}

/// Splits a text at the semicolons outside parentheses. The result is never empty.
fn split_clauses(text: &str) -> Vec<String> {
    let mut clauses: Vec<String> = vec![];
    let mut depth = 0usize;
    for part in text.split("; ") {
        match clauses.last_mut() {
            Some(open) if depth > 0 => open.extend(["; ", part]),
            _ => clauses.push(part.to_owned()),
        }
        depth = (depth + part.matches('(').count()).saturating_sub(part.matches(')').count());
    }
    clauses
}
