//! Query parameters. They are parsed one by one, so that errors name the parameter and valid
//! values.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use axum::extract::Query;
use axum::http::Uri;
use serde::Deserialize;

use crate::errors::ApiError;
use coordinator::handle::Consistency;

/// The query parameters of a request. As in Kubernetes, unknown ones are ignored.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(transparent)]
pub struct Params(BTreeMap<String, String>);

impl Params {
    pub(crate) fn of(uri: &Uri) -> Result<Self, ApiError> {
        Query::try_from_uri(uri).map(|query| query.0).map_err(|error| ApiError::Malformed(error.body_text()))
    }

    /// Returns them with another value of one parameter.
    pub(crate) fn with(&self, name: &str, value: impl ToString) -> Self {
        let mut changed = self.clone();
        changed.0.insert(name.to_owned(), value.to_string());
        changed
    }

    /// Returns them without spaces around their values, which the keyboards of phones add.
    pub(crate) fn trimmed(mut self) -> Self {
        self.0.values_mut().for_each(|value| *value = value.trim().to_owned());
        self
    }

    /// Returns a link to a path with these parameters.
    pub(crate) fn link(&self, path: &str) -> String {
        let given = self.0.iter().filter(|(_, value)| !value.is_empty());
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
        if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
    }

    /// Returns the value of a parameter; `None` if it is missing or empty.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|t| !t.is_empty())
    }

    /// Returns the value of a parameter, even if it is empty.
    pub fn given(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns a boolean parameter. `true`, Python's `True`, `1` and an empty value mean true.
    pub fn switch(&self, name: &str) -> Result<bool, ApiError> {
        match self.0.get(name).map(String::as_str) {
            None | Some("false" | "False" | "0") => Ok(false),
            Some("true" | "True" | "1" | "") => Ok(true),
            Some(other) => {
                Err(ApiError::Malformed(format!("parameter {name}={other:?} is not a boolean: write true or false")))
            }
        }
    }

    /// Parses a parameter.
    pub fn parsed<T: FromStr>(&self, name: &str) -> Result<Option<T>, ApiError>
    where
        T::Err: std::fmt::Display,
    {
        self.text(name)
            .map(|text| text.parse().map_err(|e| ApiError::Malformed(format!("parameter {name}={text:?}: {e}"))))
            .transpose()
    }

    /// Returns the consistency of a read: linearizable unless `consistency=stale`.
    pub fn consistency(&self) -> Result<Consistency, ApiError> {
        match self.text("consistency") {
            None | Some("linearizable") => Ok(Consistency::Linearizable),
            Some("stale") => Ok(Consistency::Stale),
            Some(other) => Err(ApiError::Malformed(format!(
                "parameter consistency={other:?} is unknown: write linearizable (the default) or stale"
            ))),
        }
    }

    /// Returns the time limit of a watch.
    pub fn timeout(&self) -> Result<Option<Duration>, ApiError> {
        // A larger number would overflow the clock.
        Ok(self.parsed::<u64>("timeoutSeconds")?.map(|seconds| Duration::from_secs(seconds.min(u32::MAX.into()))))
    }

    /// Returns the name in `fieldSelector=metadata.name=NAME`. Other selectors need Kubernetes' conventions.
    pub fn selected_name(&self) -> Result<Option<&str>, ApiError> {
        if let Some(labels) = self.text("labelSelector") {
            return Err(ApiError::Malformed(format!(
                "parameter labelSelector={labels:?}: send the header Tidewater-Conventions: kubernetes"
            )));
        }
        let Some(selector) = self.text("fieldSelector") else { return Ok(None) };
        match selector.split_once('=') {
            Some(("metadata.name", name)) => Ok(Some(name.trim_start_matches('='))),
            _ => Err(ApiError::Malformed(format!(
                "parameter fieldSelector={selector:?} is not supported: only metadata.name=NAME is"
            ))),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn params(pairs: &[(&str, &str)]) -> Params {
        Params(pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect())
    }

    #[test]
    fn booleans_parse_as_in_kubernetes() {
        let p = params(&[("watch", "true"), ("follow", ""), ("x", "0"), ("y", "yes")]);
        assert_eq!(p.switch("watch"), Ok(true));
        assert_eq!(p.switch("follow"), Ok(true));
        assert_eq!(p.switch("x"), Ok(false));
        assert_eq!(p.switch("absent"), Ok(false));
        assert!(p.switch("y").unwrap_err().to_string().contains("parameter y"));
    }

    #[test]
    fn a_bad_number_names_its_parameter() {
        let e = params(&[("gang", "many")]).parsed::<u32>("gang").unwrap_err();
        assert!(e.to_string().contains("gang=\"many\""), "{e}");
    }

    #[test]
    fn field_selector_supports_only_name() {
        assert_eq!(params(&[("fieldSelector", "metadata.name=a")]).selected_name(), Ok(Some("a")));
        assert_eq!(params(&[("fieldSelector", "metadata.name==a")]).selected_name(), Ok(Some("a")));
        assert!(params(&[("fieldSelector", "status.phase=Running")]).selected_name().is_err());
        assert!(params(&[("labelSelector", "a=b")]).selected_name().is_err());
    }
}
