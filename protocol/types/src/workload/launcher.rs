//! The variables by which the members of a batch workload find each other. Both runtimes set the same.
//!
//! Without a launcher, each member is one rank. With the launcher `torch`, each member is what PyTorch
//! calls a node, and the member's own command starts a rank for each of its GPUs.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::WorkloadSpec;

/// The kind of program that starts the ranks within each member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Launcher {
    /// `torchrun`, Lightning or Accelerate, which start a process for each GPU.
    Torch,
}

/// The variables that Tidewater decides for every batch workload.
const OF_BATCH: [&str; 5] = ["RANK", "LOCAL_RANK", "WORLD_SIZE", "MASTER_ADDR", "MASTER_PORT"];
/// The variables that it also decides with the launcher `torch`. It leaves `PET_STANDALONE` unset.
const OF_TORCH: [&str; 9] = [
    "NODE_RANK",
    "PET_NNODES",
    "PET_NODE_RANK",
    "PET_MASTER_ADDR",
    "PET_MASTER_PORT",
    "PET_RDZV_ENDPOINT",
    "PET_STANDALONE",
    "PL_TRAINER_NUM_NODES",
    "LT_NUM_NODES",
];

/// A member's place in its gang.
#[derive(Debug, Clone, Copy)]
pub struct Rendezvous<'a> {
    /// The number of members.
    pub members: u32,
    /// The host name or address of the first member.
    pub host: &'a str,
    /// The port on which the first member may listen.
    pub port: u16,
    /// This member's GPUs, in thousandths.
    pub gpu_milli: u64,
    /// Its index among the members that share its machine. Each pod is a machine of its own.
    pub index_on_machine: u32,
}

/// The value of a variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RendezvousValue {
    /// The member's index in the gang. A pod only learns it when it is created.
    MemberIndex,
    /// A text.
    Text(String),
}

/// Returns the number of processes that a launcher starts in a member with these thousandths of GPUs.
pub fn processes_per_member(gpu_milli: u64) -> u64 {
    (gpu_milli / 1000).max(1)
}

impl WorkloadSpec {
    /// Returns its launcher.
    pub fn launcher(&self) -> Option<Launcher> {
        self.batch.as_ref()?.launcher
    }

    /// Returns true if Tidewater sets this variable for the rendezvous, or must leave it unset. The
    /// workload's own value is ignored.
    pub fn is_rendezvous_variable(&self, name: &str) -> bool {
        (self.batch.is_some() && OF_BATCH.contains(&name)) || (self.launcher().is_some() && OF_TORCH.contains(&name))
    }

    /// Returns true if the workload gives its members a variable of this name.
    pub fn sets_variable(&self, name: &str) -> bool {
        self.env.contains_key(name)
            || self.secrets.iter().any(|secret| secret.env.as_deref() == Some(name))
            || self.pod_template.as_ref().is_some_and(|template| template.sets_variable(name))
    }

    /// Returns the variables that tell a member of a batch workload its place.
    pub fn rendezvous_variables(&self, place: Rendezvous<'_>) -> Vec<(&'static str, RendezvousValue)> {
        let mut variables = match self.launcher() {
            None => of_one_rank(place),
            Some(Launcher::Torch) => of_torch(place),
        };
        variables.extend([("MASTER_ADDR", text(place.host)), ("MASTER_PORT", text(place.port))]);
        // The others are only defaults.
        variables.retain(|(name, _)| self.is_rendezvous_variable(name) || !self.sets_variable(name));
        variables
    }
}

fn text(value: impl ToString) -> RendezvousValue {
    RendezvousValue::Text(value.to_string())
}

fn of_one_rank(place: Rendezvous<'_>) -> Vec<(&'static str, RendezvousValue)> {
    // Programs use it as the index of their device, and a member sees only its own devices.
    let local_rank = if place.gpu_milli > 0 { 0 } else { place.index_on_machine };
    vec![("RANK", RendezvousValue::MemberIndex), ("LOCAL_RANK", text(local_rank)), ("WORLD_SIZE", text(place.members))]
}

fn of_torch(place: Rendezvous<'_>) -> Vec<(&'static str, RendezvousValue)> {
    let processes = processes_per_member(place.gpu_milli);
    let mut variables = vec![
        // The defaults of torchrun's options. `accelerate launch` runs torchrun's code, and so has them too.
        ("PET_NNODES", text(place.members)),
        ("PET_NODE_RANK", RendezvousValue::MemberIndex),
        ("PET_NPROC_PER_NODE", text(processes)),
        ("PET_MASTER_ADDR", text(place.host)),
        ("PET_MASTER_PORT", text(place.port)),
        // It takes precedence over the master's port, which Accelerate always replaces by its own.
        ("PET_RDZV_ENDPOINT", text(format!("{}:{}", place.host, place.port))),
        // Lightning's Trainer and Fabric.
        ("NODE_RANK", RendezvousValue::MemberIndex),
        ("PL_TRAINER_NUM_NODES", text(place.members)),
        ("PL_TRAINER_DEVICES", text(processes)),
        ("LT_NUM_NODES", text(place.members)),
    ];
    if processes == 1 {
        // Accelerate starts a single process without torchrun, and expects its rank in the environment.
        variables.extend([("RANK", RendezvousValue::MemberIndex), ("WORLD_SIZE", text(place.members))]);
        variables.push(match place.gpu_milli {
            // Without it, Accelerate forms no group of CPU processes.
            0 => ("ACCELERATE_USE_CPU", text(true)),
            // Lightning starts no processes if it is set, so only a member that can't have more gets it.
            _ => ("LOCAL_RANK", text(0)),
        });
    }
    variables
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::{Value, json};

    use super::*;

    /// Returns the variables of the third member of four, which is the second on its machine.
    fn variables(launcher: Option<&str>, gpu_milli: u64, env: &Value) -> BTreeMap<&'static str, String> {
        let batch = json!({"launcher": launcher, "command": ["c"], "groups": [{"cpu": 1, "memory": "1Gi"}]});
        let spec: WorkloadSpec = serde_json::from_value(json!({"batch": batch, "env": env})).unwrap();
        let place = Rendezvous { members: 4, host: "first", port: 7, gpu_milli, index_on_machine: 1 };
        let resolve = |(name, value)| match value {
            RendezvousValue::MemberIndex => (name, "2".to_owned()),
            RendezvousValue::Text(text) => (name, text),
        };
        spec.rendezvous_variables(place).into_iter().map(resolve).collect()
    }

    #[test]
    fn local_rank_names_a_visible_device() {
        let local_rank = |gpu_milli| variables(None, gpu_milli, &json!({}))["LOCAL_RANK"].clone();
        assert_eq!([250, 1000, 8000, 0].map(local_rank), ["0", "0", "0", "1"]);
        assert_eq!(variables(None, 1000, &json!({})).len(), OF_BATCH.len());
    }

    #[test]
    fn torch_gets_a_process_for_each_gpu() {
        let processes = |gpu_milli| variables(Some("torch"), gpu_milli, &json!({}))["PET_NPROC_PER_NODE"].clone();
        assert_eq!([0, 250, 1000, 8000].map(processes), ["1", "1", "1", "8"]);
    }

    #[test]
    fn only_single_processes_get_a_rank() {
        let ranks = |gpu_milli| {
            let all = variables(Some("torch"), gpu_milli, &json!({}));
            ["RANK", "WORLD_SIZE", "LOCAL_RANK"].map(|name| all.get(name).map_or("-", String::as_str)).join(" ")
        };
        assert_eq!([0, 250, 1000, 8000].map(ranks), ["2 4 -", "2 4 0", "2 4 0", "- - -"]);
    }

    #[test]
    fn env_replaces_defaults_but_not_the_rendezvous() {
        let all = variables(Some("torch"), 8000, &json!({"PET_NPROC_PER_NODE": "2", "PET_NNODES": "1"}));
        assert_eq!((all.get("PET_NPROC_PER_NODE"), all["PET_NNODES"].as_str()), (None, "4"));
    }
}
