//! The values that differ between the tasks of an array. A task gets them as variables.

use std::collections::BTreeMap;

use super::{ArraySpec, MAX_TEXT, WorkloadSpec};

/// The largest size of an array's parameters as JSON, in bytes. They are part of one request and one log entry.
pub const MAX_PARAMETER_BYTES: usize = 512 * 1024;
/// The quotes, the colon and the comma around a name and its value in JSON.
const PUNCTUATION_BYTES: usize = 6;

/// The parameters of one task, by name.
pub type Parameters = BTreeMap<String, String>;

/// Returns true if a shell can read a variable with this name.
pub fn is_variable_name(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

impl ArraySpec {
    /// Reports only the first error, because a wrong column has the same error in every row.
    pub(super) fn check_parameters(&self, bad: &mut impl FnMut(String, String)) {
        let count = self.parameters.len();
        let last_index = self.indexes.ranges().last().map_or(0, |range| *range.end());
        if count > 0 && last_index as usize >= count {
            let problem = format!("index {last_index} has no parameters: use indexes from 0 to {}", count - 1);
            return bad("spec.array.indexes".into(), problem);
        }
        let mut bytes = 0;
        for (index, parameters) in self.parameters.iter().enumerate() {
            bytes += "{}".len();
            for (name, value) in parameters {
                bytes += name.len() + value.len() + PUNCTUATION_BYTES;
                if let Some(problem) = parameter_problem(name, value) {
                    return bad(format!("spec.array.parameters[{index}]"), problem);
                }
            }
        }
        if bytes > MAX_PARAMETER_BYTES {
            let problem = format!(
                "they have {} KiB, and may have {}: upload the table with the code, and let each task read the row \
                 TIDEWATER_ARRAY_INDEX",
                bytes.div_ceil(1024),
                MAX_PARAMETER_BYTES / 1024
            );
            bad("spec.array.parameters".into(), problem);
        }
    }
}

fn parameter_problem(name: &str, value: &str) -> Option<String> {
    // The runtimes would overwrite such a parameter, and a sweep over a LoRA rank would run with the member's rank.
    const RESERVED: [&str; 7] =
        ["RANK", "LOCAL_RANK", "NODE_RANK", "WORLD_SIZE", "MASTER_ADDR", "MASTER_PORT", "CUDA_VISIBLE_DEVICES"];
    if !is_variable_name(name) {
        Some(format!("{name:?} can't name a variable: use letters, digits and underscores, such as LEARNING_RATE"))
    } else if name.starts_with("TIDEWATER_") || RESERVED.contains(&name) {
        Some(format!("Tidewater sets the variable {name} itself: choose another name"))
    } else if value.len() > MAX_TEXT || value.contains('\0') {
        Some(format!("the value of {name} may have at most {MAX_TEXT} bytes, and no NUL character"))
    } else {
        None
    }
}

impl WorkloadSpec {
    /// Sets a task's parameters as variables, and replaces `$(NAME)` in its command. In a manifest, Kubernetes does that.
    pub fn set_parameters(&mut self, parameters: &Parameters) {
        self.env.extend(parameters.clone());
        let mut budget = MAX_PARAMETER_BYTES;
        for word in self.section_mut().into_iter().flat_map(|section| section.words) {
            *word = expand(word, parameters, &mut budget);
        }
    }
}

/// Replaces each `$(NAME)` once, so that a value stays as it is. `budget` keeps a command that repeats a long value
/// from outgrowing a message to its agent.
fn expand(text: &str, parameters: &Parameters, budget: &mut usize) -> String {
    let mut parts = text.split("$(");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        if let Some((name, rest)) = part.split_once(')')
            && let Some(value) = parameters.get(name)
            && value.len() <= *budget
        {
            *budget -= value.len();
            expanded.extend([value, rest]);
        } else {
            expanded.extend(["$(", part]);
        }
    }
    expanded
}
