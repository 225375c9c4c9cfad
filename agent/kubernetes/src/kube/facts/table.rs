//! Tables of objects that record what is read from them and what changes in them. A fact is derived again only if
//! something that it has read changes, and no rule has to list its inputs.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use crate::kube::follow::WatchUpdate;

/// Identifies a part of a table by a hash. A collision only causes needless work.
pub(super) type Input = u64;

/// The inputs of the fact that is being derived.
pub(super) type Reads = RefCell<Vec<Input>>;

#[derive(Hash)]
enum Part<'a> {
    Row(&'a str),
    Group(&'a str),
    AllRows,
    IsKnown,
}

/// The kept part of an object. Each table has its own type of rows.
pub(super) trait Row: PartialEq {
    /// Returns the names under which [`Table::group`] finds it.
    fn groups(&self) -> Vec<String> {
        vec![]
    }
}

/// Returns the key of a name within a namespace or a driver.
pub(super) fn qualified(scope: &str, name: &str) -> String {
    format!("{scope}/{name}")
}

#[derive(Clone, Copy, PartialEq)]
enum Listing {
    Pending,
    Complete,
    Forbidden,
}

/// An update of a table.
pub(in crate::kube) enum TableUpdate<T> {
    Watched(WatchUpdate<T>),
    /// The agent may not read this kind.
    Forbidden,
}

impl<T> From<WatchUpdate<T>> for TableUpdate<T> {
    fn from(update: WatchUpdate<T>) -> Self {
        Self::Watched(update)
    }
}

/// The effect of an update.
#[derive(Default)]
pub(super) struct Changed {
    pub keys: Vec<Arc<str>>,
    pub inputs: BTreeSet<Input>,
}

/// The objects of one kind.
pub(super) struct Table<T> {
    rows: BTreeMap<Arc<str>, T>,
    groups: BTreeMap<String, BTreeSet<Arc<str>>>,
    listing: Listing,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { rows: BTreeMap::new(), groups: BTreeMap::new(), listing: Listing::Pending }
    }
}

impl<T: Row> Table<T> {
    fn input(part: Part<'_>) -> Input {
        BuildHasherDefault::<DefaultHasher>::new().hash_one((type_name::<T>(), part))
    }

    /// True until the API server has answered the first list.
    pub fn is_pending(&self) -> bool {
        self.listing == Listing::Pending
    }

    /// True if the table has all objects of its kind.
    pub fn is_known(&self, reads: &Reads) -> bool {
        reads.borrow_mut().push(Self::input(Part::IsKnown));
        self.listing == Listing::Complete
    }

    pub fn get(&self, key: &str, reads: &Reads) -> Option<&T> {
        reads.borrow_mut().push(Self::input(Part::Row(key)));
        self.rows.get(key)
    }

    pub fn group<'t>(&'t self, name: &str, reads: &Reads) -> impl Iterator<Item = &'t T> + use<'t, T> {
        reads.borrow_mut().push(Self::input(Part::Group(name)));
        self.groups.get(name).into_iter().flatten().filter_map(|key| self.rows.get(key))
    }

    pub fn all(&self, reads: &Reads) -> &BTreeMap<Arc<str>, T> {
        reads.borrow_mut().push(Self::input(Part::AllRows));
        &self.rows
    }

    pub fn apply(&mut self, update: TableUpdate<T>) -> Changed {
        let mut changed = Changed::default();
        match update {
            TableUpdate::Forbidden => self.replace(vec![], Listing::Forbidden, &mut changed),
            TableUpdate::Watched(update) => match update {
                WatchUpdate::Listed(rows) => self.replace(rows, Listing::Complete, &mut changed),
                WatchUpdate::NotServed => self.replace(vec![], Listing::Complete, &mut changed),
                WatchUpdate::Applied(key, row) => self.set(key.into(), Some(row), &mut changed),
                WatchUpdate::Deleted(key) => self.set(key.into(), None, &mut changed),
                WatchUpdate::Current | WatchUpdate::Failed(_) => {}
            },
        }
        changed
    }

    fn replace(&mut self, rows: Vec<(Box<str>, T)>, listing: Listing, changed: &mut Changed) {
        if std::mem::replace(&mut self.listing, listing) != listing {
            changed.inputs.insert(Self::input(Part::IsKnown));
        }
        let mut vanished: BTreeSet<Arc<str>> = self.rows.keys().cloned().collect();
        for (key, row) in rows {
            vanished.remove(&*key);
            self.set(key.into(), Some(row), changed);
        }
        for key in vanished {
            self.set(key, None, changed);
        }
    }

    fn set(&mut self, key: Arc<str>, row: Option<T>, changed: &mut Changed) {
        if self.rows.get(&key) == row.as_ref() {
            return;
        }
        for group in self.rows.remove(&key).iter().flat_map(Row::groups) {
            changed.inputs.insert(Self::input(Part::Group(&group)));
            if self.groups.get_mut(&group).is_some_and(|keys| keys.remove(&key) && keys.is_empty()) {
                self.groups.remove(&group);
            }
        }
        if let Some(row) = row {
            for group in row.groups() {
                changed.inputs.insert(Self::input(Part::Group(&group)));
                self.groups.entry(group).or_default().insert(Arc::clone(&key));
            }
            self.rows.insert(Arc::clone(&key), row);
        }
        changed.inputs.extend([Part::Row(&key), Part::AllRows].map(Self::input));
        changed.keys.push(key);
    }
}
