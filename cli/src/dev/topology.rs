//! The topology in a fleet file: levels that labels define, and the domains of declared nodes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use protocol::topology::{Domain, Domains, LevelRule, NODE, ZONE, detect, is_level};
use serde::Deserialize;

/// The most levels of a fleet file. Agents add those that they detect.
const MAX_OWN_LEVELS: usize = 12;

/// A `[[topology]]` section.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LevelSection {
    level: String,
    label: String,
}

impl LevelSection {
    /// Returns its rule.
    pub fn rule(&self) -> LevelRule {
        LevelRule { level: self.level.as_str().into(), label: self.label.as_str().into() }
    }
}

/// Checks the sections, and the levels of declared nodes.
pub fn check<'a>(sections: &'a [LevelSection], declared: impl Iterator<Item = &'a String>) -> anyhow::Result<()> {
    for LevelSection { level, label } in sections {
        ensure!(is_level(label), "topology level {level:?}: label is {label:?}; write the key of a label of nodes");
    }
    let names: BTreeSet<&String> = sections.iter().map(|section| &section.level).chain(declared).collect();
    for name in &names {
        let is_name = name.len() <= 63 && is_level(name) && !name.contains(['.', '/']);
        ensure!(is_name, "topology level {name:?}: write a name of letters, digits and '-', such as rack");
        ensure!(![NODE, ZONE].contains(&name.as_str()), "topology level {name:?} is built in: choose another name");
    }
    ensure!(names.len() <= MAX_OWN_LEVELS, "{} topology levels; at most {MAX_OWN_LEVELS} are allowed", names.len());
    Ok(())
}

/// Returns the domains of a declared node, from their names by level. The levels of sections nest as they do by labels.
pub fn declared(names: &BTreeMap<String, String>, sections: &[LevelSection]) -> Domains {
    let label = |section: &LevelSection| Some((section.label.clone(), names.get(&section.level)?.clone()));
    let rules: Vec<_> = sections.iter().map(LevelSection::rule).collect();
    let nested = detect(&sections.iter().filter_map(label).collect(), &rules);
    let domain = |(level, name): (&String, &String)| {
        let found = nested.iter().find(|domain| domain.level == *level).cloned();
        found.unwrap_or_else(|| Domain { level: level.into(), label: "".into(), path: name.into() })
    };
    names.iter().map(domain).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use crate::dev::fleet::Fleet;

    const CLUSTER: &str = "[[cluster]]\nname = 'a'\nregion = 'r'\n";

    #[test]
    fn declared_nodes_have_their_domains() {
        let nodes = "[[cluster.nodes]]\nname = 'n'\ncount = 2\ncpu = 1\nmemory = '1Gi'\ndomains = {rack = 'r1'}\n";
        let nodes = Fleet::parse(&format!("{CLUSTER}{nodes}")).unwrap().clusters[0].declared().unwrap();
        assert!(nodes.iter().all(|node| node.domains[0].level == "rack" && node.domains[0].path == "r1"));
    }

    #[test]
    fn declared_racks_nest_in_their_rows() {
        let levels = "[[topology]]\nlevel = 'row'\nlabel = 'x/row'\n[[topology]]\nlevel = 'rack'\nlabel = 'x/rack'\n";
        let nodes = "nodes = [{name = 'n', count = 1, cpu = 1, memory = '1Gi', domains = {rack = 'r1', row = 'w2'}}]\n";
        let nodes = Fleet::parse(&format!("{CLUSTER}{nodes}{levels}")).unwrap().clusters[0].declared().unwrap();
        assert_eq!((nodes[0].domains[0].label.as_str(), nodes[0].domains[0].path.as_str()), ("x/rack", "w2/r1"));
    }

    #[test]
    fn bad_level_names_its_remedy() {
        let section = |level: &str, label: &str| format!("[[topology]]\nlevel = '{level}'\nlabel = '{label}'\n");
        let many: String = (0..13).map(|number| section(&format!("l{number}"), "x")).collect();
        for (sections, remedy) in [
            (section("a/b", "x"), "such as rack"),
            (section("rack", "a b"), "key of a label"),
            (section("zone", "x"), "built in"),
            (many, "at most 12"),
        ] {
            let error = Fleet::parse(&format!("{CLUSTER}{sections}")).unwrap_err().to_string();
            assert!(error.contains(remedy), "{error}");
        }
    }
}
