//! Jobs that keep the retry and success fields of their authors (`docs/design/jobs.md`). Pure.

pub(super) mod ledger;
pub(super) mod rules;
pub(super) mod slots;
pub(super) mod status;
pub(super) mod tally;
