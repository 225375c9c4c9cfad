//! Keeps the object of a serving attempt at the latest revision of its manifest, and reports the state of any object whose
//! kind is described by a definition.
//!
//! The gate records each order with its manifest before anything changes, so a later agent continues from the record.

pub(crate) mod report;
pub(super) mod revise;
pub(crate) mod summary;
