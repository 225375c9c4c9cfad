//! Creates or changes a data location.

use protocol::data::{DATA_KIND, DataSpec};
use protocol::ids::DataName;

use super::context::CommandContext;
use super::set_pool::check_expected;
use super::{Expect, Outcome, Refusal};

impl CommandContext<'_> {
    pub(super) fn set_data(&mut self, name: &DataName, spec: &DataSpec, expect: Expect) -> Result<Outcome, Refusal> {
        let before = self.state.data.get(name).map(|data| (&data.spec == spec, data.version));
        let current =
            before.map(|(is_same, version)| (is_same && self.keeps_metadata(DATA_KIND, name.as_str()), version));
        if let Some(version) = check_expected(current, expect, || format!("data location {name}"))? {
            return Ok(Outcome::Set { version });
        }
        self.state.data.check_set(name, spec)?;
        self.state.data.set(name, spec.clone(), self.now, self.index);
        self.store_metadata(DATA_KIND, name.as_str(), before.map(|(is_same, _)| is_same));
        self.data_changed(name);
        Ok(Outcome::Set { version: self.index })
    }
}
