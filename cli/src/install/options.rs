//! The options that `install` and `join` share.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use protocol::resources::Span;
use serde_json::{Value, json};

use super::VERSION;
use super::cloud::Cloud;
use crate::kubectl::KubeArgs;

/// Selects a cluster and a federation.
#[derive(Debug, clap::Args)]
pub struct Selection {
    #[command(flatten)]
    pub kube: KubeArgs,
    /// The federation directory, with the root keys in `ca` and `access` [default: TIDEWATER_FEDERATION, or
    /// ~/.config/tidewater/federation]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Check everything and print what would be done, but change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// Configures the release.
#[derive(Debug, clap::Args)]
pub struct ChartOptions {
    /// Tidewater's image. Without a tag, it follows this program's version [default: as before; for a new member,
    /// that of the coordinators]
    #[arg(long, value_name = "REPOSITORY[:TAG]")]
    pub image: Option<Image>,
    /// Start from the values for a cloud; earlier values win [default: detected at the first installation]
    #[arg(long, value_name = "NAME")]
    pub cloud: Option<Cloud>,
    /// A file with chart values, which are added to the earlier ones; may be repeated
    #[arg(long, short = 'f', value_name = "FILE")]
    pub values: Vec<String>,
    /// A chart value, as for Helm; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Overwrite the settings in the cluster that the command has refused to lose
    #[arg(long)]
    pub discard_changes: bool,
    /// How long to wait for each step, such as the start of the pods
    #[arg(long, value_name = "TIME", default_value = "10m")]
    wait: Span,
}

impl ChartOptions {
    /// Returns the time limit of a step.
    pub fn wait(&self) -> Duration {
        Duration::from_millis(self.wait.0)
    }
}

/// An image reference. Missing parts are empty.
#[derive(Debug, Clone)]
pub struct Image {
    pub repository: String,
    pub tag: String,
    digest: String,
}

/// An invalid image reference.
#[derive(Debug, thiserror::Error)]
#[error("write REPOSITORY[:TAG][@DIGEST], such as registry.example.org/tidewater")]
pub struct InvalidImage;

impl FromStr for Image {
    type Err = InvalidImage;

    fn from_str(text: &str) -> Result<Self, InvalidImage> {
        let (name, digest) = text.split_once('@').unwrap_or((text, ""));
        // A colon before the last slash belongs to the registry's port.
        let (repository, tag) = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, ""));
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:@[]".contains(c);
        if repository.is_empty() || text.contains("//") || text.ends_with([':', '@']) || !text.chars().all(is_allowed) {
            return Err(InvalidImage);
        }
        Ok(Self { repository: repository.into(), tag: tag.into(), digest: digest.into() })
    }
}

impl Image {
    /// Returns the values below `image`. This version's tag is left to the chart, so that it moves with upgrades.
    pub fn values(&self) -> Value {
        let tag = if self.tag == VERSION { "" } else { &self.tag };
        json!({"repository": self.repository, "tag": tag, "digest": self.digest})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_references_split() {
        for (text, repository, tag, digest) in [
            ("host:5000/tw", "host:5000/tw", "", ""),
            ("host:5000/tw:1.0@sha256:ab", "host:5000/tw", "1.0", "sha256:ab"),
            (&format!("tw:{VERSION}"), "tw", "", ""),
        ] {
            let expected = json!({"repository": repository, "tag": tag, "digest": digest});
            assert_eq!(text.parse::<Image>().unwrap().values(), expected);
        }
        for text in ["", ":1", "tw:", "https://host/tw", "a b"] {
            assert!(text.parse::<Image>().is_err(), "{text}");
        }
    }
}
