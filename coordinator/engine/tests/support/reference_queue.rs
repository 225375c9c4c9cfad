//! A reference model of the queue of a pool that serves the least served first. It shares no code
//! with the engine.

use engine::state::{Attempt, TimelineEvent, Workload};
use protocol::ids::UnixMs;
use protocol::resources::Resources;

/// Returns the hours of one GPU that a workload counts as, or of one core if it uses no GPUs,
/// rounded down to a power of four. That is what it has received, or what is left of its declared
/// duration.
pub fn counts_as(w: &Workload, now: UnixMs) -> u64 {
    let received: u64 = w.attempts.iter().map(|attempt| received(w, attempt, now)).sum();
    let gang = w.spec.gang();
    let all = w.spec.expected_duration.map_or(0, |d| size(gang.iter().map(|g| (g.each, g.count))) * d.0 / 1000);
    let length = if all > received { all - received } else { received };
    let hours = length / 3_600_000;
    if hours == 0 { 0 } else { 1 << (hours.ilog2() / 2 * 2) }
}

fn size(members: impl Iterator<Item = (Resources, u32)>) -> u64 {
    let (gpus, cores) = members.fold((0, 0), |(gpus, cores), (each, count)| {
        (gpus + each.gpu_milli * u64::from(count), cores + each.cpu_milli * u64::from(count))
    });
    if gpus > 0 { gpus } else { cores }
}

/// Returns the service that an attempt has received. Between two resizes the members count that
/// were there at the end of that time, because those that ended by themselves do not count.
fn received(w: &Workload, attempt: &Attempt, now: UnixMs) -> u64 {
    let Some(mut since) = attempt.running_at else { return 0 };
    let groups = || attempt.placement.iter().map(|g| (g, g.nodes.iter().map(|share| share.members).sum::<u32>()));
    // Calculates with this number of members in the elastic group. Histories have at most one such
    // group.
    let elastic = w.spec.elastic().next().map(|(name, ..)| name.clone());
    let size_with = |of_elastic: u32| {
        size(groups().map(|(g, count)| (g.each, if Some(&g.group) == elastic.as_ref() { of_elastic } else { count })))
    };
    let mut received = 0;
    for moment in &w.timeline {
        let before = match &moment.what {
            TimelineEvent::Grew { attempt: of, by, size } if *of == attempt.number => size - by,
            TimelineEvent::Shrunk { attempt: of, members, size, .. } if *of == attempt.number => size + members,
            _ => continue,
        };
        received += size_with(before) * moment.at.0.saturating_sub(since.0) / 1000;
        since = moment.at.max(since);
    }
    let rest = attempt.ended_at.unwrap_or(now).0.saturating_sub(since.0);
    received + size(groups().map(|(g, count)| (g.each, count))) * rest / 1000
}
