//! `tidewater install`, `join` and `uninstall`: the embedded Helm chart, with the keys and checks that it leaves out.
//!
//! Each command first reads the cluster and the federation directory, and refuses anything unsafe before it writes.
//! Every write after that can be repeated, so the remedy for an interruption is to run the command again.

/// Ends a command that has changed nothing.
macro_rules! refuse {
    ($($message:tt)*) => {
        return Err($crate::exit::Failure::input(format!($($message)*)).into())
    };
}

mod addresses;
mod adopt;
mod cloud;
pub mod coordinators;
mod fleet;
mod helm;
pub mod join;
mod keys;
mod membership;
mod options;
mod rollout;
mod session;
mod sign_in;
mod storage;
mod target;
pub mod uninstall;
mod values;

use serde_json::Value;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The selector for Tidewater's own objects.
const OURS: &str = "--selector=app.kubernetes.io/name=tidewater";

/// Lenient access to Kubernetes objects and chart values, in which most fields are optional.
trait Json {
    /// Returns the value at a path such as `spec.replicas`, or null.
    fn at(&self, path: &str) -> &Value;

    /// Returns the string at a path, or an empty one.
    fn text(&self, path: &str) -> &str {
        self.at(path).as_str().unwrap_or_default()
    }

    /// Returns the list at a path, or an empty one.
    fn items(&self, path: &str) -> &[Value] {
        self.at(path).as_array().map_or(&[], Vec::as_slice)
    }

    /// Returns the strings of the list at a path.
    fn texts(&self, path: &str) -> Vec<String> {
        self.items(path).iter().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// Returns an object's name.
    fn name(&self) -> &str {
        self.text("metadata.name")
    }
}

impl Json for Value {
    fn at(&self, path: &str) -> &Value {
        path.split('.').fold(self, |value, key| key.parse::<usize>().map_or_else(|_| &value[key], |at| &value[at]))
    }
}

fn find<'a>(objects: &'a [Value], kind: &str, name: &str) -> Option<&'a Value> {
    objects.iter().find(|object| object["kind"] == kind && object.name() == name)
}
