//! The terms of Kubernetes' label and field selectors.

use crate::kubernetes::{is_label_key, is_label_value};

/// The remedy for an invalid label selector.
pub const LABEL_SYNTAX: &str = "write KEY, !KEY, KEY=VALUE, KEY!=VALUE, KEY in (A,B) or KEY notin (A,B)";

/// A condition on the value of a label or field.
#[derive(Debug, Clone)]
pub enum Test {
    /// It is one of these.
    In(Vec<String>),
    /// It is missing, or none of these.
    NotIn(Vec<String>),
    /// It is set.
    Exists,
    /// It is not set.
    IsMissing,
    /// It is a greater number.
    Above(i64),
    /// It is a smaller number.
    Below(i64),
}

impl Test {
    /// Returns true if a value meets the condition.
    pub fn accepts(&self, value: Option<&str>) -> bool {
        let number = || value?.parse::<i64>().ok();
        match self {
            Test::In(values) => values.iter().any(|one| Some(one.as_str()) == value),
            Test::NotIn(values) => values.iter().all(|one| Some(one.as_str()) != value),
            Test::Exists => value.is_some(),
            Test::IsMissing => value.is_none(),
            Test::Above(bound) => number().is_some_and(|number| number > *bound),
            Test::Below(bound) => number().is_some_and(|number| number < *bound),
        }
    }
}

/// Splits a selector at the commas outside of parentheses.
pub fn terms(text: &str) -> impl Iterator<Item = &str> {
    let mut is_inside = false;
    let is_separator = move |c| {
        is_inside = (is_inside || c == '(') && c != ')';
        c == ',' && !is_inside
    };
    text.split(is_separator).map(str::trim)
}

/// Parses `KEY=VALUE`, `KEY==VALUE` or `KEY!=VALUE`.
pub fn equality(term: &str) -> Option<(&str, Test)> {
    let (key, value) = term.split_once('=')?;
    let values = |value: &str| vec![value.trim().to_owned()];
    Some(match key.strip_suffix('!') {
        Some(key) => (key.trim(), Test::NotIn(values(value))),
        None => (key.trim(), Test::In(values(value.strip_prefix('=').unwrap_or(value)))),
    })
}

/// Parses a term of a label selector into its key and its test.
pub fn label(term: &str) -> Option<(&str, Test)> {
    let (key, test) = if let Some((head, values)) = term.split_once('(') {
        let values = values.strip_suffix(')')?.split(',').map(|value| value.trim().to_owned()).collect();
        match head.split_whitespace().collect::<Vec<_>>()[..] {
            [key, "in"] => (key, Test::In(values)),
            [key, "notin"] => (key, Test::NotIn(values)),
            _ => return None,
        }
    } else if let Some((key, bound)) = term.split_once('>') {
        (key.trim(), Test::Above(bound.trim().parse().ok()?))
    } else if let Some((key, bound)) = term.split_once('<') {
        (key.trim(), Test::Below(bound.trim().parse().ok()?))
    } else {
        equality(term)
            .unwrap_or(term.strip_prefix('!').map_or((term, Test::Exists), |key| (key.trim(), Test::IsMissing)))
    };
    let has_valid_values = match &test {
        Test::In(values) | Test::NotIn(values) => values.iter().all(|value| is_label_value(value)),
        _ => true,
    };
    (is_label_key(key) && has_valid_values).then_some((key, test))
}
