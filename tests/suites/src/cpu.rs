//! The use of the CPU, from `/proc`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The time over which the use is averaged.
const WINDOW: Duration = Duration::from_secs(3);
/// The unit of the times in `/proc`, on all architectures that Tidewater supports.
const TICK: Duration = Duration::from_millis(10);

/// The times of all cores since the machine started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Ticks {
    /// Without processes of low priority, which yield to new tests.
    busy: u64,
    total: u64,
}

/// Measures the recent use of all cores.
#[derive(Default)]
pub struct Meter {
    samples: VecDeque<(Instant, Ticks)>,
}

impl Meter {
    /// Returns the share of the CPU that processes of normal priority have used, or 100 if that is unknown.
    pub fn busy_percent(&mut self) -> u64 {
        let now = parse_ticks(&std::fs::read_to_string("/proc/stat").unwrap_or_default()).unwrap_or_default();
        self.samples.push_back((Instant::now(), now));
        while self.samples.get(1).is_some_and(|(at, _)| at.elapsed() >= WINDOW) {
            self.samples.pop_front();
        }
        let (_, earlier) = self.samples[0];
        let busy = now.busy.saturating_sub(earlier.busy);
        (100 * busy).checked_div(now.total.saturating_sub(earlier.total)).unwrap_or(100)
    }
}

fn parse_ticks(stat: &str) -> Option<Ticks> {
    let fields = stat.lines().next()?.split_whitespace().skip(1);
    let fields: Vec<u64> = fields.map_while(|field| field.parse().ok()).collect();
    let &[user, nice, system, idle, io_wait, interrupts, soft_interrupts, stolen, ..] = &fields[..] else {
        return None;
    };
    let busy = user + system + interrupts + soft_interrupts + stolen;
    Some(Ticks { busy, total: busy + nice + idle + io_wait })
}

/// Returns the CPU time of a process, and of the descendants that have ended and were waited for.
pub fn time_of(pid: u32) -> Option<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The fields 14 to 17 in proc_pid_stat(5). The second one is a name, which may have spaces.
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    Some(TICK * times.map(|ticks| ticks.parse::<u32>().ok()).sum::<Option<u32>>()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_priority_and_waiting_are_not_busy() {
        let stat = "cpu  10 200 3 4000 50000 1 2 4 0 0\ncpu0 1 2 3 4 5 6 7 8 0 0\n";
        assert_eq!(parse_ticks(stat), Some(Ticks { busy: 20, total: 54_220 }));
        assert_eq!(parse_ticks(""), None);
    }
}
