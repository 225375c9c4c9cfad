//! The steps that the commands share: reading the current state, and changing the release.

use std::fs::{DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::time::Duration;

use anyhow::Context;
use protocol::ids::ClusterName;
use serde_json::{Value, json};
use tidewater_client::{Client, Config};

use super::helm::{self, Helm, RELEASE, Release};
use super::options::{ChartOptions, Selection};
use super::target::Target;
use super::values::{self, image_of, merged};
use super::{Json, VERSION, adopt, cloud, fleet};
use crate::args::Global;
use crate::federation::{self, Directory, Member, Record};
use crate::kubectl::KubeArgs;
use crate::render::Out;
use crate::server::connect_with;

/// How long requests to the coordinators are retried. They may just have restarted.
const PATIENCE: Duration = Duration::from_secs(60);
/// Values that keep their defaults, because these commands create the objects that they name.
const FIXED: [&str; 6] = [
    "createNamespace",
    "coordinator.identitySecrets",
    "coordinator.signIn.secret",
    "agent.identitySecret",
    "agent.existingConfigMap",
    "node.existingConfigMap",
];

/// One command's view of a federation directory and a cluster.
pub struct Session<'a> {
    pub out: &'a Out,
    pub directory: Directory,
    pub record: Record,
    pub target: Target,
    pub helm: Helm,
    pub release: Option<Release>,
    /// The values of the release, or of the one that was uninstalled here; null if there was none.
    pub earlier: Value,
    defaults: Value,
    _lock: Option<File>,
}

/// The cluster that a command uses if none is named.
#[derive(PartialEq, Eq)]
pub enum DefaultCluster {
    Current,
    OfCoordinators,
}

impl<'a> Session<'a> {
    /// Locks the directory, and reads it and the cluster.
    pub async fn open(
        selection: &Selection,
        default: DefaultCluster,
        global: &Global,
        out: &'a Out,
    ) -> anyhow::Result<Self> {
        let helm = Helm::find().await?;
        let directory = Directory::locate(selection.dir.as_deref())?;
        let lock = if selection.dry_run { None } else { Some(lock(&directory, out).await?) };
        let record = directory.record()?;
        let kube = match &record.coordinators {
            Some(site) if default == DefaultCluster::OfCoordinators && selection.kube == KubeArgs::default() => {
                &site.kube
            }
            _ => &selection.kube,
        };
        let target = Target::read(kube, global.namespace.as_ref().map(|name| name.as_str()), &record).await?;
        let helm = helm.at(&target.site);
        let release = helm.release().await?;
        let saved = record.saved_values.get(&target.site.uid);
        let mut earlier = release.as_ref().map(|release| &release.values).or(saved).cloned().unwrap_or_default();
        if let Some(release) = release.as_ref().filter(|_| earlier.at("agent.enabled") == true) {
            fleet::keep_edits(&mut earlier, &helm.objects(&release.deployed).await?, &target.objects);
        }
        let defaults = helm::chart_values("values.yaml")?;
        Ok(Self { out, directory, record, target, helm, release, earlier, defaults, _lock: lock })
    }

    /// Writes the record.
    pub fn save(&self) -> anyhow::Result<()> {
        let file = self.directory.record_file();
        protocol::private_file::write(&file, &serde_json::to_vec_pretty(&self.record)?)
            .with_context(|| format!("can't write {}", file.display()))
    }

    /// Returns true if the record has the coordinators in this cluster.
    pub fn is_home(&self) -> bool {
        self.record.coordinators.as_ref().is_some_and(|site| site.uid == self.target.site.uid)
    }

    /// Returns the record of this cluster as a member.
    pub fn member(&self) -> Option<(&ClusterName, &Member)> {
        self.record.clusters.iter().find(|(_, member)| member.site.uid == self.target.site.uid)
    }

    /// Returns the admin's client. It ignores `--server` and tokens, which may be for another federation.
    pub fn client(&self, global: &Global) -> anyhow::Result<Client> {
        let config = Config { ca_file: global.ca_file.clone(), ..Config::default() };
        let context = federation::admin_context(&self.directory, &config, federation::TUNNEL_LIMIT)?;
        connect_with(context.context("no coordinators are installed")?, global, PATIENCE)
    }

    /// Refuses to go on unless this version has installed the coordinators.
    pub fn require_coordinators(&self) -> anyhow::Result<()> {
        match self.record.version.as_deref() {
            Some(VERSION) => Ok(()),
            Some(other) => refuse!(
                "the coordinators were installed by tidewater {other}, and this is {VERSION}: use that program, or \
                 run `tidewater install` first"
            ),
            None => refuse!(
                "{} knows of no running coordinators: run `tidewater install` first, or name their federation \
                 directory with --dir",
                self.directory
            ),
        }
    }

    /// Returns values together with the chart's defaults.
    pub fn effective(&self, values: &Value) -> Value {
        merged(&[&self.defaults, values])
    }

    /// Returns the values that the shared options ask for.
    pub async fn given(&self, options: &ChartOptions) -> anyhow::Result<Value> {
        let mut given = self.helm.parse_values(&options.values, &options.set).await?;
        if let Some(image) = &options.image {
            values::set(&mut given, "image", image.values());
        }
        Ok(given)
    }

    /// Returns the values to start from: the adopted and earlier ones, and the cloud's.
    pub async fn base(&self, adopted: &Value, options: &ChartOptions) -> anyhow::Result<Value> {
        // A preset may replace load balancers, and so change their addresses. Only new installations get one unasked.
        let is_new = self.earlier.is_null() && adopted.is_null();
        let mut preset = Value::Null;
        if is_new || options.cloud.is_some() {
            preset = cloud::preset(&self.target, options.cloud, self.out).await?;
        }
        if self.target.has_coordinators() {
            values::take(&mut preset, "coordinator.storage");
        }
        Ok(merged(&[&preset, &self.earlier, adopted]))
    }

    /// Checks the final values, adds the settings of objects that are being adopted, and returns the manifest.
    pub async fn plan(&self, values: &mut Value, given: &Value, options: &ChartOptions) -> anyhow::Result<String> {
        self.check_release()?;
        let effective = self.effective(values);
        if let Some(path) = FIXED.iter().find(|path| effective.at(path) != self.defaults.at(path)) {
            refuse!("this command needs the default of {path}: to bring your own objects, see docs/tasks/helm.md");
        }
        let image = image_of(&effective);
        if let Some(release) = self.release.as_ref().filter(|release| release.deployed.app_version != VERSION)
            && (image["tag"] != "" || image["digest"] != "")
            && image == image_of(&self.effective(&self.earlier))
            && options.image.is_none()
            && given.at("image.tag").is_null()
        {
            refuse!(
                "the image is pinned to one for {}: name that of {VERSION} with --image",
                release.deployed.app_version
            );
        }
        let mut manifest = self.helm.render(values, &self.target.version).await?;
        let carried = adopt::customisations(&self.target.objects, &self.earlier, &helm::parse(&manifest)?);
        if carried != json!({}) {
            self.out.note(&format!("Keeping these settings as chart values: {}", adopt::summary(&carried)));
            *values = merged(&[&carried, values]);
            manifest = self.helm.render(values, &self.target.version).await?;
        }
        let losses = adopt::losses(&self.target, &helm::parse(&manifest)?).await?.join("\n  ");
        if !losses.is_empty() && !options.discard_changes {
            refuse!(
                "the chart would undo these changes in {}:\n  {losses}\nRepeat them with --values or --set, or give \
                 them up with --discard-changes",
                self.target.site
            );
        } else if !losses.is_empty() {
            self.out.warn(&format!("discarding these changes:\n  {losses}"));
        }
        Ok(manifest)
    }

    fn check_release(&self) -> anyhow::Result<()> {
        let site = &self.target.site;
        if helm::major_minor(&self.target.version) < Some((1, 30)) {
            refuse!("{site} has Kubernetes {}: upgrade it to 1.30 or later", self.target.version);
        }
        match self.release.as_ref().map(|release| release.last.status.as_str()) {
            Some("uninstalling") => refuse!("{site} is half uninstalled: run `tidewater uninstall` again first"),
            Some(status) if status.starts_with("pending") && !self.record.applying.contains(&site.uid) => refuse!(
                "somebody else is running Helm in {site} ({status}): wait, or if that was interrupted, run `helm \
                 rollback {RELEASE} --namespace {}` there",
                site.namespace
            ),
            _ => Ok(()),
        }
    }

    /// Gives the release these values.
    pub async fn apply(&mut self, values: &Value) -> anyhow::Result<()> {
        self.check_release()?;
        let uid = self.target.site.uid.clone();
        self.record.applying.insert(uid.clone());
        self.save()?;
        // Helm never gets past the revision that an interrupted run has left.
        if let Some(release) = self.release.as_ref().filter(|release| release.last.status.starts_with("pending")) {
            let revision = format!("--selector=owner=helm,name={RELEASE},version={}", release.last.revision);
            self.target.delete("secrets,configmaps", &[&revision]).await?;
        }
        let objects = helm::parse(&self.helm.render(values, &self.target.version).await?)?;
        adopt::take_over(&self.target, &objects).await?;
        self.helm.apply(values).await?;
        self.record.applying.remove(&uid);
        self.record.saved_values.remove(&uid);
        self.save()
    }
}

/// Sets a value that the command decides, and refuses a different one from the user.
pub fn decide(values: &mut Value, given: &Value, path: &str, value: Value, remedy: &str) -> anyhow::Result<()> {
    if !given.at(path).is_null() && *given.at(path) != value {
        refuse!("{path} can't be set to {} here: {remedy}", given.at(path));
    }
    values::set(values, path, value);
    Ok(())
}

/// Creates the directory, and waits until no other command uses it.
async fn lock(directory: &Directory, out: &Out) -> anyhow::Result<File> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory.path);
    let file = created
        .and_then(|()| File::create(directory.path.join("federation.lock")))
        .with_context(|| format!("can't write to {directory}"))?;
    let mut has_waited = false;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(cause)) => return Err(cause).with_context(|| format!("can't lock {directory}")),
            Err(TryLockError::WouldBlock) if has_waited => tokio::time::sleep(Duration::from_millis(200)).await,
            Err(TryLockError::WouldBlock) => out.note(&format!("Waiting for another command that uses {directory}")),
        }
        has_waited = true;
    }
}
