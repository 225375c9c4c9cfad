//! `tidewater budgets`: shows how much of each budget is used.

use protocol::api::history::{BudgetState, BudgetStatus};
use protocol::budget::Unit;

use crate::args::Global;
use crate::render::table::{Table, Tone, cell, known};
use crate::render::usage::amount;
use crate::render::{Out, age, progress};
use crate::server::{PATIENCE_TO_READ, connect};

/// Runs the command.
pub async fn run(global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_READ)?;
    let budgets = progress::with_spinner("waiting for the server", client.budgets()).await?;
    out.object(&budgets, || text(&budgets, out))
}

fn text(budgets: &[BudgetStatus], out: &Out) -> String {
    if budgets.is_empty() {
        return "there are no budgets that you may see; a pool lists its budgets in spec.budgets\n".into();
    }
    let mut table = Table::new(&["POOL", "USER", "PERIOD", "UNIT", "#USED", "#BUDGET", "RENEWS", "STATE"]);
    for budget in budgets {
        let (state, tone) = match budget.state {
            BudgetState::Ok => ("ok", Tone::Good),
            BudgetState::Warning => ("nearly used up", Tone::Pending),
            BudgetState::Exhausted => ("used up: new work waits", Tone::Bad),
        };
        table.row(vec![
            cell(&budget.pool),
            known(budget.user.as_ref()),
            cell(budget.period),
            cell(if budget.unit == Unit::Cost { "cost" } else { "GPU-hours" }),
            amount(budget.used),
            amount(budget.limit),
            cell(age::until(budget.renews_at)),
            (state.into(), tone),
        ]);
    }
    table.text(out)
}
