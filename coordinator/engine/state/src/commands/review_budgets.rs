//! Lets workloads wait for their budgets, or releases them.

use super::context::CommandContext;

impl CommandContext<'_> {
    pub(super) fn review_budgets(&mut self, has_moved: bool) {
        for key in self.state.review_budgets(has_moved) {
            // Any change updates the workload's mark.
            self.change(&key, |_, _| {});
        }
    }
}
