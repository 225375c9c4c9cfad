//! The names that an object can have in a cluster.

use super::Framework;
use crate::kinds::KindSpec;

/// Why an object can't have the name of its workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BadObjectName {
    /// It is longer than its kind allows.
    TooLong(usize),
    /// It has a dot.
    HasDot,
    /// It begins with a digit.
    BeginsWithDigit,
}

impl BadObjectName {
    fn problem_and_remedy(self, kind: &str) -> (String, String) {
        match self {
            Self::TooLong(limit) => {
                (format!("the name is too long for this {kind}"), format!("use at most {limit} characters"))
            }
            Self::HasDot => (format!("the host names of a {kind} can't have dots"), "use '-' instead".into()),
            Self::BeginsWithDigit => {
                (format!("the name of a {kind} can't begin with a digit"), "begin it with a letter".into())
            }
        }
    }

    /// Words it for an object that runs under another name.
    pub fn as_warning(self, kind: &str) -> String {
        let (problem, remedy) = self.problem_and_remedy(kind);
        format!("{problem}, so it gets a generated name: {remedy}")
    }

    /// Words it for an object that is refused.
    pub fn as_refusal(self, kind: &str) -> String {
        let (problem, remedy) = self.problem_and_remedy(kind);
        format!("{problem}: {remedy}")
    }
}

/// Checks a workload's name against the rules of its framework's kind.
///
/// # Errors
/// The API server or the operator would reject the name.
pub fn check_object_name(framework: Framework, name: &str, indexes: Option<u32>) -> Result<(), BadObjectName> {
    check_name_of_kind(framework.kind(), name, indexes)
}

/// Checks a name against the rules of a kind. `indexes` are the completions of an Indexed Job, whose host names are
/// `NAME-INDEX`.
///
/// # Errors
/// The API server or the operator would reject the name.
pub fn check_name_of_kind(kind: &KindSpec, name: &str, indexes: Option<u32>) -> Result<(), BadObjectName> {
    let suffix = indexes.map_or(0, |count| format!("-{}", count.saturating_sub(1)).len());
    let limit = kind.max_name_length as usize - suffix;
    if name.len() > limit {
        Err(BadObjectName::TooLong(limit))
    } else if name.contains('.') && (kind.names_hosts || indexes.is_some()) {
        Err(BadObjectName::HasDot)
    } else if kind.names_hosts && name.starts_with(|first: char| first.is_ascii_digit()) {
        Err(BadObjectName::BeginsWithDigit)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Framework::{Batch, Ray, Spark};
    use super::*;

    #[test]
    fn each_kind_has_its_own_name_rules() {
        for (framework, indexes, limit, allows_dot, allows_digit) in [
            (Batch, None, 63, true, true),
            (Batch, Some(10), 61, false, true),
            (Batch, Some(11), 60, false, true),
            (Ray, None, 47, false, false),
            (Spark, None, 63, false, false),
        ] {
            let accepts = |name: &str| check_object_name(framework, name, indexes).is_ok();
            assert!(accepts(&"a".repeat(limit)) && !accepts(&"a".repeat(limit + 1)), "{framework:?} {indexes:?}");
            assert_eq!([accepts("v1.2"), accepts("7b")], [allows_dot, allows_digit], "{framework:?} {indexes:?}");
        }
    }
}
