//! The accounts grow by exactly what live attempts hold, whatever the command.

use engine::State;
use engine::accounting::Page;
use engine::commands::Applied;

fn recorded(page: &Page) -> u128 {
    page.rows.iter().map(|row| u128::from(row.gpu_milli.unwrap_or(0)) * u128::from(row.ms)).sum()
}

/// Compares the next millisecond's growth of the accounts with the attempts, and checks that the past has not changed.
pub fn check(before: &State, applied: &Applied, after: &State) -> Result<(), String> {
    if !after.accounts.is_kept {
        return Ok(());
    }
    let so_far = recorded(&after.accounts.unsealed(after.now));
    let sealed = applied.pages.sealed.as_ref().map_or(0, |sealed| recorded(&sealed.page));
    if so_far + sealed != recorded(&before.accounts.unsealed(after.now)) {
        return Err("the accounts of the past have changed".into());
    }
    let live = after.workloads().filter(|workload| !workload.in_doubt).filter_map(|workload| workload.live_attempt());
    let groups = live
        .flat_map(|attempt| attempt.placement.iter().chain(attempt.resize.iter().flat_map(|resize| &resize.leaving)));
    let held: u128 = groups.map(|group| u128::from(group.each.gpu_milli) * u128::from(group.members())).sum();
    let charged = recorded(&after.accounts.unsealed(after.now.plus(1))) - so_far;
    if charged == held {
        Ok(())
    } else {
        Err(format!("attempts hold {held} thousandths of a GPU, but {charged} are charged"))
    }
}
