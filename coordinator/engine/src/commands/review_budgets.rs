//! Lets workloads wait for their budgets, or releases them.

use super::context::CommandContext;

impl CommandContext<'_> {
    pub(super) fn review_budgets(&mut self) {
        for key in self.state.review_budgets() {
            // Any change updates the workload's mark.
            self.change(&key, |_, _| {});
        }
    }
}
