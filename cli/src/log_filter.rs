//! Log filters name the agent's modules by their public paths, such as `agent::kube`. The target of a
//! log line names the crate that has the module, such as `agent_kubernetes::kube`.

/// The public path of each re-exported module that logs, with the target of its log lines.
const TARGETS: [(&str, &str); 5] = [
    ("agent::cluster", "agent_cluster"),
    ("agent::kube", "agent_kubernetes::kube"),
    ("agent::runtime", "agent_runtime"),
    ("agent::runtime::kubernetes", "agent_kubernetes::runtime"),
    ("agent::runtime::process", "agent_process"),
];

/// Adds a directive for each target that the public paths in a filter stand for.
pub fn with_targets(filter: &str) -> String {
    let mut directives: Vec<&str> = filter.split(',').filter(|directive| directive.starts_with("agent::")).collect();
    // Of two directives for one target the later one applies, and that must be the more specific one.
    directives.sort_by_key(|directive| module_of(directive).len());
    let mut added = String::new();
    for directive in directives {
        let module = module_of(directive);
        for (public, target) in TARGETS {
            let rest = match directive.strip_prefix(public) {
                Some(rest) => rest,
                None if public.starts_with(module) => &directive[module.len()..],
                None => continue,
            };
            added += &format!("{target}{rest},");
        }
    }
    added + filter
}

/// Returns the part of a directive before its span and its level.
fn module_of(directive: &str) -> &str {
    directive.split(['[', '=']).next().unwrap_or(directive)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has(filter: &str, directive: &str) -> bool {
        with_targets(filter).split(',').any(|found| found == directive)
    }

    #[test]
    fn public_paths_select_their_crates() {
        assert!(has("error,agent::kube::leadership=info", "agent_kubernetes::kube::leadership=info"));
        assert!(has("agent::runtime=debug", "agent_kubernetes::runtime=debug"));
        assert!(has("agent::runtime[attempt]=debug", "agent_process[attempt]=debug"));
        assert!(has("agent::cluster", "agent_cluster"));
        assert_eq!(with_targets("info,agent=debug,api::past=off"), "info,agent=debug,api::past=off");
    }

    #[test]
    fn more_specific_directive_comes_last() {
        let filter = with_targets("agent::runtime::process=off,agent::runtime=debug");
        assert!(filter.rfind("agent_process=off") > filter.rfind("agent_process=debug"), "{filter}");
    }
}
