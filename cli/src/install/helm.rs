//! Runs the user's Helm 3 or 4 on the embedded chart.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::values;
use crate::exit::Failure;
use crate::federation::Site;
use crate::tool::{Tool, ToolError};

/// The name of the release in every cluster.
pub const RELEASE: &str = "tidewater";
const CHART: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/chart.rs"));
/// A chart that prints its values, so that Helm itself parses `--values` and `--set`.
const ECHO: &[(&str, &str)] = &[
    ("Chart.yaml", "{apiVersion: v2, name: values, version: 1.0.0}"),
    ("templates/values.yaml", "json: {{ toJson .Values | toJson }}"),
];
const OLDEST: (u32, u32) = (3, 18);
const HOMEPAGE: &str = "https://helm.sh/docs/intro/install/";
const LIMIT: Duration = Duration::from_secs(600);

/// Parses a values file of the chart.
pub fn chart_values(file: &str) -> anyhow::Result<Value> {
    let (_, text) = CHART.iter().find(|(path, _)| *path == file).with_context(|| format!("the chart lacks {file}"))?;
    Ok(serde_saphyr::from_str(text)?)
}

/// A revision of the release.
#[derive(Debug, Clone, Deserialize)]
pub struct Revision {
    pub revision: u32,
    pub status: String,
    pub app_version: String,
}

/// The release in a cluster.
pub struct Release {
    /// The last revision, which may have failed or been interrupted.
    pub last: Revision,
    /// The last one that succeeded, if any did. Values that the cluster rejected must not stick.
    pub deployed: Revision,
    /// The values of `deployed`.
    pub values: Value,
}

/// Helm, for one release.
pub struct Helm {
    tool: Tool,
    major: u32,
}

impl Helm {
    /// Finds Helm and checks its version.
    pub async fn find() -> anyhow::Result<Self> {
        let tool = Tool::new("helm", HOMEPAGE, LIMIT);
        let version = tool.run(&["version", "--template={{.Version}}"], &[]).await?;
        match major_minor(&version) {
            Some(found) if found >= OLDEST => Ok(Self { tool, major: found.0 }),
            _ => refuse!(
                "Helm {} is too old: install {}.{} or later from {HOMEPAGE}",
                version.trim(),
                OLDEST.0,
                OLDEST.1
            ),
        }
    }

    /// Selects the cluster and the namespace.
    pub fn at(self, site: &Site) -> Self {
        let tool = self
            .tool
            .variable("KUBECONFIG", site.kube.kubeconfig_variable())
            .option("kubeconfig", site.kube.kubeconfig.as_ref())
            .option("kube-context", site.kube.context.as_ref())
            .option("namespace", Some(&site.namespace));
        Self { tool, ..self }
    }

    /// Returns the release, if there is one.
    pub async fn release(&self) -> anyhow::Result<Option<Release>> {
        let history: Vec<Revision> = match self.tool.json(&["history", RELEASE, "--output=json"], &[]).await {
            Err(ToolError::Failed { stderr, .. }) if stderr.contains("release: not found") => return Ok(None),
            history => history?,
        };
        let Some(last) = history.last().cloned() else { return Ok(None) };
        let succeeded = |revision: &&Revision| matches!(&*revision.status, "deployed" | "superseded" | "uninstalling");
        let deployed = history.iter().rfind(succeeded).unwrap_or(&last).clone();
        let revision = format!("--revision={}", deployed.revision);
        let values = self.tool.json(&["get", "values", RELEASE, &revision, "--output=json"], &[]).await?;
        Ok(Some(Release { last, deployed, values }))
    }

    /// Returns the objects of a revision.
    pub async fn objects(&self, revision: &Revision) -> anyhow::Result<Vec<Value>> {
        let revision = format!("--revision={}", revision.revision);
        parse(&self.tool.run(&["get", "manifest", RELEASE, &revision], &[]).await?)
    }

    /// Returns the values that files and `--set` options add up to.
    pub async fn parse_values(&self, files: &[String], sets: &[String]) -> anyhow::Result<Value> {
        if files.is_empty() && sets.is_empty() {
            return Ok(json!({}));
        }
        let from_stdin = files.iter().any(|file| file == "-");
        let input = if from_stdin { std::io::read_to_string(std::io::stdin())? } else { String::new() };
        let files = files.iter().map(|file| format!("--values={file}"));
        let options: Vec<String> = files.chain(sets.iter().map(|set| format!("--set={set}"))).collect();
        let printed = parse(&self.template(ECHO, &options, input.as_bytes()).await?)?;
        let json = printed.first().and_then(|object| object["json"].as_str()).context("Helm printed no values")?;
        Ok(serde_json::from_str(json)?)
    }

    /// Renders the chart for a version of Kubernetes.
    pub async fn render(&self, values: &Value, kubernetes: &str) -> anyhow::Result<String> {
        self.template(CHART, &["--values=-".into(), format!("--kube-version={kubernetes}")], &encode(values)?).await
    }

    async fn template(&self, files: &[(&str, &str)], options: &[String], input: &[u8]) -> anyhow::Result<String> {
        let chart = unpack(files)?;
        let mut args = vec!["template", RELEASE, utf8(chart.path())?];
        args.extend(options.iter().map(String::as_str));
        match self.tool.run(&args, input).await {
            Err(ToolError::Failed { stderr, .. }) => {
                let problem = stderr.trim_start_matches("Error: ").split("\nUse --debug").next().unwrap_or_default();
                Err(Failure::input(format!("invalid chart values: {}", problem.trim())).into())
            }
            rendered => Ok(rendered?),
        }
    }

    /// Installs or upgrades the release with exactly these values, without waiting for pods.
    pub async fn apply(&self, values: &Value) -> anyhow::Result<()> {
        let chart = unpack(CHART)?;
        let mut args = vec!["upgrade", "--install", RELEASE, utf8(chart.path())?, "--reset-values", "--values=-"];
        // Server-side apply would keep removed fields that kubectl once set, and conflict with `kubectl scale`.
        args.extend((self.major >= 4).then_some("--server-side=false"));
        self.tool.run(&args, &encode(values)?).await?;
        Ok(())
    }

    /// Deletes the release. The chart keeps whatever holds data or confines jobs.
    pub async fn uninstall(&self) -> Result<(), ToolError> {
        self.tool.run(&["uninstall", RELEASE, "--ignore-not-found"], &[]).await.map(drop)
    }
}

/// Parses a manifest.
pub fn parse(manifest: &str) -> anyhow::Result<Vec<Value>> {
    // Kubernetes reads YAML 1.1, in which a file mode such as 0440 is octal.
    let options = serde_saphyr::options! { legacy_octal_numbers: true };
    let documents: Vec<Value> =
        serde_saphyr::from_multiple_with_options(manifest, options).context("can't parse Helm's output")?;
    Ok(documents.into_iter().filter(Value::is_object).collect())
}

/// Parses the start of a version such as `v1.32.3-eks-1`.
pub fn major_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.trim().trim_start_matches('v').split(['.', '+', '-']).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

fn encode(values: &Value) -> anyhow::Result<Vec<u8>> {
    let mut values = values.clone();
    values::drop_nulls(&mut values, &chart_values("values.yaml")?);
    Ok(serde_json::to_vec(&values)?)
}

fn unpack(files: &[(&str, &str)]) -> anyhow::Result<TempDir> {
    let write = || -> std::io::Result<TempDir> {
        let folder = TempDir::with_prefix("tidewater-chart-")?;
        for (path, text) in files {
            let file = folder.path().join(path);
            std::fs::create_dir_all(file.with_file_name(""))?;
            std::fs::write(file, text)?;
        }
        Ok(folder)
    };
    write().context("can't write the chart to a temporary folder; set TMPDIR")
}

fn utf8(path: &Path) -> anyhow::Result<&str> {
    path.to_str().context("TMPDIR is not valid UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_modes_are_octal() {
        assert_eq!(parse("defaultMode: 0440").unwrap(), [json!({"defaultMode": 0o440})]);
    }
}
