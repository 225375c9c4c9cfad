//! Schemas: descriptions of stored types as checked-in text, with all fields, variants and numbers.
//!
//! ```text
//! struct Order
//!     0 name: text
//!     1 sizes: [u32] # default
//! enum Phase
//!     0 Queued
//!     1 Ended: Outcome
//!     2 Runs
//!         0 since: UnixMs
//! type UnixMs = u64
//! ```
//!
//! `differences` compares two schemas. The conversion from the positional encoding uses one as
//! well.

#[cfg(feature = "files")]
mod checked_in;
mod differences;
mod text;

pub use differences::Difference;

use std::collections::BTreeMap;

use crate::Record;

/// A schema: the descriptions of types by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schema {
    types: BTreeMap<String, Shape>,
    /// The Rust type behind each name, to detect two types with the same name.
    owners: BTreeMap<String, &'static str>,
}

/// The description of a type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shape {
    /// The type is encoded like another type.
    Same(String),
    /// The type is a struct.
    Fields(Vec<Field>),
    /// The type is an enum.
    Variants(Vec<Variant>),
}

/// A field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    /// Its number.
    pub number: u32,
    /// Its name, which is not encoded.
    pub name: String,
    /// The name of its type.
    pub kind: String,
    /// Its value if it is missing.
    pub default: Option<String>,
    /// True if a reader that does not know the field must reject the value.
    pub critical: bool,
    /// The feature level from which on it may be written; 0 for always.
    pub level: u16,
    /// True if the field was removed. Its number remains reserved.
    pub gone: bool,
}

/// A variant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Variant {
    /// Its number.
    pub number: u32,
    /// Its name, which is not encoded.
    pub name: String,
    /// The feature level from which on it may be written; 0 for always.
    pub level: u16,
    /// Its content.
    pub content: Content,
}

/// The content of a variant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// Named fields, or nothing.
    Fields(Vec<Field>),
    /// A single value of this type.
    Value(String),
}

impl Schema {
    /// Adds the description of a type and of all types in it.
    pub fn add<T: Record>(&mut self) -> &mut Self {
        T::describe(self);
        self
    }

    /// Removes everything that requires a higher feature level.
    pub fn up_to(mut self, most: u16) -> Self {
        for shape in self.types.values_mut() {
            match shape {
                Shape::Same(_) => {}
                Shape::Fields(fields) => fields.retain(|field| field.level <= most),
                Shape::Variants(variants) => {
                    variants.retain(|variant| variant.level <= most);
                    for variant in variants {
                        if let Content::Fields(fields) = &mut variant.content {
                            fields.retain(|field| field.level <= most);
                        }
                    }
                }
            }
        }
        self
    }

    /// Returns the types with their names.
    pub(crate) fn types(&self) -> impl Iterator<Item = (&str, &Shape)> {
        self.types.iter().map(|(name, shape)| (name.as_str(), shape))
    }

    /// Adds a type under a name, unless it is already there.
    ///
    /// # Panics
    /// Panics if two types have the same name.
    pub fn define<T>(&mut self, name: &str, parameters: &[String], shape: impl FnOnce(&mut Schema) -> Shape) -> String {
        // This function is compiled once for each of several hundred records, so the work is done by others.
        let name = full_name(name, parameters);
        if self.register(&name, std::any::type_name::<T>()) {
            let shape = shape(self);
            self.insert_sorted(&name, shape);
        }
        name
    }

    /// Notes which type has a name. Returns true if the name is new.
    fn register(&mut self, name: &str, owner: &'static str) -> bool {
        let Some(other) = self.owners.insert(name.to_owned(), owner) else { return true };
        assert_eq!(other, owner, "two types are stored as {name}: give one of them #[n(name = \"…\")]");
        false
    }

    fn insert_sorted(&mut self, name: &str, mut shape: Shape) {
        match &mut shape {
            Shape::Same(_) => {}
            Shape::Fields(fields) => fields.sort_by_key(|field| field.number),
            Shape::Variants(variants) => variants.sort_by_key(|variant| variant.number),
        }
        self.types.insert(name.to_owned(), shape);
    }
}

fn full_name(name: &str, parameters: &[String]) -> String {
    if parameters.is_empty() { name.into() } else { format!("{name}<{}>", parameters.join(", ")) }
}
