//! The baselines: a single FIFO queue. If the first job doesn't fit, later ones may start, so a
//! large job can wait as long as small ones arrive. With `strict-fifo` all wait for the first. The
//! policy chooses the node of a job that needs only one. A larger job gets whole nodes of one
//! cluster: that of the policy's choice if it has enough, else the one with the most unused nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};

use super::accounts::Accounts;
use super::{Trace, WaitsError, WaitsResult};
use crate::fleet::Pod;
use crate::ours::PlannerInput;
use crate::policy::{Name, Policy};

pub(super) fn run(trace: &Trace, name: Name, seed: u64, mut tick: impl FnMut(u64)) -> Result<WaitsResult, WaitsError> {
    let mut accounts = Accounts::new(trace, name);
    let world = PlannerInput::new(&accounts.fleet);
    let mut policy = name.policy(&accounts.fleet, &world, seed);
    let mut arrivals = (0..trace.jobs.len()).peekable();
    let mut running: BinaryHeap<Reverse<(u64, usize)>> = BinaryHeap::new();
    // If a job doesn't fit now, later ones with as many GPUs don't either. So only the first of each size is tried.
    let mut by_size: BTreeMap<u32, VecDeque<usize>> = BTreeMap::new();
    loop {
        let arrival = arrivals.peek().map(|job| trace.jobs[*job].arrival_ms);
        let end = running.peek().map(|Reverse((at, _))| *at);
        let Some(now) = [arrival, end].into_iter().flatten().min() else { break };
        accounts.advance_to(now);
        while let Some(Reverse((_, job))) = running.peek().copied().filter(|Reverse((at, _))| *at <= now) {
            running.pop();
            accounts.end(job, &trace.pods(job).1)?;
        }
        while let Some(job) = arrivals.next_if(|job| trace.jobs[*job].arrival_ms <= now) {
            accounts.arrive(job);
            by_size.entry(trace.jobs[job].gpus).or_default().push_back(job);
        }
        let mut heads: BTreeSet<usize> = by_size.values().filter_map(VecDeque::front).copied().collect();
        while let Some(job) = heads.pop_first() {
            let (members, pod) = trace.pods(job);
            match choose(&accounts, policy.as_mut(), members, &pod) {
                Some(nodes) => {
                    accounts.start(job, &pod, nodes)?;
                    running.push(Reverse((now + trace.jobs[job].duration_ms, job)));
                    let queue = by_size.entry(trace.jobs[job].gpus).or_default();
                    queue.pop_front();
                    heads.extend(queue.front());
                }
                None if name == Name::StrictFifo => break,
                None => {}
            }
        }
        tick(accounts.ended());
    }
    accounts.close()
}

fn choose(accounts: &Accounts<'_>, policy: &mut dyn Policy, members: u32, pod: &Pod) -> Option<Vec<usize>> {
    let fleet = &accounts.fleet;
    if members == 1 {
        return if fleet.fits_anywhere(pod) { Some(vec![policy.place(fleet, pod)?.node]) } else { None };
    }
    let mut whole: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for node in (0..fleet.nodes.len()).filter(|node| fleet.fits(pod, *node)) {
        whole.entry(fleet.cluster[node]).or_default().push(node);
    }
    whole.retain(|_, nodes| nodes.len() >= members as usize);
    let most = whole.iter().max_by_key(|(cluster, nodes)| (nodes.len(), Reverse(**cluster))).map(|(c, _)| *c)?;
    let wanted = policy.place(fleet, pod).map(|choice| fleet.cluster[choice.node]).filter(|c| whole.contains_key(c));
    whole.remove(&wanted.unwrap_or(most)).map(|mut nodes| {
        nodes.truncate(members as usize);
        nodes
    })
}
