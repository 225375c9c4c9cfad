//! Deletes a data location. Running workloads continue. Queued workloads that require it wait until
//! it exists again.

use protocol::data::DATA_KIND;
use protocol::ids::DataName;

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::data::DataFault;

impl CommandContext<'_> {
    pub(super) fn delete_data(&mut self, name: &DataName) -> Result<Outcome, Refusal> {
        if !self.state.data.remove(name, self.index) {
            return Err(DataFault::NoData { name: name.clone() }.into());
        }
        self.remove_metadata(DATA_KIND, name.as_str());
        self.data_changed(name);
        Ok(Outcome::Done)
    }
}
