//! Numbers the names of stored rows, each of which then needs only the numbers.

use std::collections::BTreeMap;

/// Distinct names in the order of their first use.
#[derive(Debug, Default)]
pub struct Names<'a> {
    positions: BTreeMap<&'a str, u32>,
    list: Vec<String>,
}

impl<'a> Names<'a> {
    /// Returns the position of a name, which is added if it is new.
    pub fn position(&mut self, name: &'a str) -> u32 {
        *self.positions.entry(name).or_insert_with(|| {
            self.list.push(name.to_owned());
            self.list.len() as u32 - 1
        })
    }

    /// Returns the names by position.
    pub fn into_list(self) -> Vec<String> {
        self.list
    }
}
