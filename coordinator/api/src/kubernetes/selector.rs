//! Label and field selectors.

use protocol::selector::{self, LABEL_SYNTAX, Test, equality, terms};
use serde_json::Value;

use super::kinds::Kind;
use crate::errors::ApiError;
use crate::params::Params;

/// The most requirements of a selector. Each is checked for each object.
const MAX_REQUIREMENTS: usize = 64;

/// The requirements of both selectors of a request.
#[derive(Debug, Clone, Default)]
pub struct Selector(Vec<Requirement>);

#[derive(Debug, Clone)]
struct Requirement {
    is_label: bool,
    key: String,
    test: Test,
}

impl Selector {
    /// Reads `labelSelector` and `fieldSelector`.
    pub fn of(kind: &Kind, params: &Params) -> Result<Self, ApiError> {
        let mut all = vec![];
        for term in params.text("labelSelector").into_iter().flat_map(terms) {
            all.push(label(term).ok_or_else(|| {
                ApiError::Malformed(format!("parameter labelSelector: {term:?} is invalid: {LABEL_SYNTAX}"))
            })?);
        }
        for term in params.text("fieldSelector").into_iter().flat_map(terms).filter(|term| !term.is_empty()) {
            let malformed = || {
                ApiError::Malformed(format!(
                    "parameter fieldSelector: {term:?} is invalid: write FIELD=VALUE or FIELD!=VALUE"
                ))
            };
            let (key, test) = equality(term).ok_or_else(malformed)?;
            let known = [&["metadata.name", "metadata.namespace"], kind.selectable].concat();
            if !known.contains(&key) {
                return Err(ApiError::Malformed(format!(
                    "field label not supported: {key}; use one of {}",
                    known.join(", ")
                )));
            }
            all.push(Requirement { is_label: false, key: key.to_owned(), test });
        }
        if all.len() > MAX_REQUIREMENTS {
            return Err(ApiError::Malformed(format!(
                "selectors may have {MAX_REQUIREMENTS} requirements: use `in` for alternatives"
            )));
        }
        Ok(Self(all))
    }

    pub fn named(name: &str) -> Self {
        Self(vec![Requirement { is_label: false, key: "metadata.name".into(), test: Test::In(vec![name.into()]) }])
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the only value that a label or field may have.
    pub fn required(&self, is_label: bool, key: &str) -> Option<&str> {
        self.0.iter().filter(|one| one.is_label == is_label && one.key == key).find_map(|one| match &one.test {
            Test::In(values) if values.len() == 1 => Some(values[0].as_str()),
            _ => None,
        })
    }

    pub fn matches(&self, object: &Value) -> bool {
        self.0.iter().all(|Requirement { is_label, key, test }| {
            let value = match is_label {
                true => object["metadata"]["labels"][key].as_str(),
                false => key.split('.').fold(object, |value, field| &value[field]).as_str().or(Some("")),
            };
            test.accepts(value)
        })
    }
}

fn label(term: &str) -> Option<Requirement> {
    selector::label(term).map(|(key, test)| Requirement { is_label: true, key: key.to_owned(), test })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn labels_are_selected_as_in_kubernetes() {
        let object = json!({"metadata": {"labels": {"team": "a", "x.io/size": "8", "empty": ""}}});
        let matches = |text| terms(text).map(label).collect::<Option<_>>().map(|all| Selector(all).matches(&object));
        for text in [
            "team=a",
            "team == a",
            "team!=b",
            "other!=a",
            "team in (a, b),!other",
            "other notin (a)",
            "empty=",
            "x.io/size>7",
        ] {
            assert_eq!(matches(text), Some(true), "{text}");
        }
        for text in ["team=b", "!team", "other", "team notin (a,b)", "other=", "x.io/size<8", "team=a,other"] {
            assert_eq!(matches(text), Some(false), "{text}");
        }
        for text in ["team=a,", "team in a", "team in (a", "=a", "team=a b", "team>a", "team===a"] {
            assert_eq!(matches(text), None, "{text}");
        }
    }
}
