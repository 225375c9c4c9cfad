//! Warns about variables that others can read, and about variables that nothing expands.

use protocol::workload::{SpecError, WorkloadSpec};

/// The last words of names that suggest a credential.
const SECRET_ENDINGS: [&str; 10] = [
    "TOKEN",
    "SECRET",
    "PASSWORD",
    "PASSWD",
    "APIKEY",
    "API_KEY",
    "ACCESS_KEY",
    "SECRET_KEY",
    "PRIVATE_KEY",
    "ACCOUNT_KEY",
];
/// The beginnings of keys of Hugging Face, OpenAI, GitHub, GitLab, Slack and AWS.
const SECRET_PREFIXES: [&str; 7] = ["hf_", "sk-", "ghp_", "github_pat_", "glpat-", "xoxb-", "AKIA"];
/// Shorter values with such a beginning are ordinary words.
const SHORTEST_KEY: usize = 20;
const SHELLS: [&str; 6] = ["sh", "bash", "dash", "ash", "zsh", "ksh"];

/// Returns true if the name or the value of a variable suggests a credential.
fn looks_like_key(name: &str, value: &str) -> bool {
    let name = name.to_ascii_uppercase();
    // A tokenizer's special tokens, a limit on tokens and the path of a file are no secrets.
    let is_harmless = value.starts_with(['<', '[', '/']) || value.chars().all(|letter| letter.is_ascii_digit());
    let has_secret_name = SECRET_ENDINGS.iter().any(|ending| name.ends_with(ending)) && !is_harmless;
    let has_secret_prefix = value.len() >= SHORTEST_KEY && SECRET_PREFIXES.iter().any(|start| value.starts_with(start));
    let authority = value.split_once("://").and_then(|(_, rest)| rest.split('/').next()?.split_once('@'));
    let has_password = authority.is_some_and(|(user, _)| user.contains(':'));
    has_secret_name || has_secret_prefix || has_password || value.contains("PRIVATE KEY-----")
}

pub(super) fn warnings(spec: &WorkloadSpec) -> impl Iterator<Item = SpecError> {
    let parameters = spec.array.iter().filter_map(|array| array.parameters.first()).flatten();
    let keys = spec.env.iter().chain(parameters).filter(|(name, value)| looks_like_key(name, value));
    let readable = keys.map(|(name, _)| SpecError {
        field: "spec.env".into(),
        problem: format!(
            "{name} looks like a key, and everybody who can view this workload can read it: use a Secret (spec.secrets)"
        ),
    });
    readable.chain(unexpanded_variable(spec))
}

/// Finds a task's variable in shell syntax within a command that no shell runs.
fn unexpanded_variable(spec: &WorkloadSpec) -> Option<SpecError> {
    let array = spec.array.as_ref()?;
    let command = &spec.batch.as_ref()?.command;
    let is_shell = |word: &String| word.rsplit('/').next().is_some_and(|program| SHELLS.contains(&program));
    let is_script_option = |word: &String| word.starts_with('-') && !word.starts_with("--") && word.contains('c');
    if command.iter().skip_while(|word| !is_shell(word)).any(is_script_option) {
        return None;
    }
    let is_of_task = |name: &&str| {
        name.starts_with("TIDEWATER_ARRAY_") || array.parameters.first().is_some_and(|first| first.contains_key(*name))
    };
    let references = command.iter().flat_map(|word| word.split('$').skip(1));
    let ends_name = |letter: char| !letter.is_ascii_alphanumeric() && letter != '_';
    let name = references.filter_map(|text| text.trim_start_matches('{').split(ends_name).next()).find(is_of_task)?;
    let problem = format!("no shell runs it, so every task gets the text ${name}: write $({name}) instead");
    Some(SpecError { field: "spec.batch.command".into(), problem })
}
