//! A control plane with its folder and processes.
//!
//! The folder has everything: data, certificates, kubeconfigs, logs, the audit log and the records
//! of processes. So a control plane that was ended can be started again with its data.

mod arguments;
mod audit;
mod credentials;
mod extensions;
mod operators;
mod ports;
mod ready;
mod settings;
mod webhooks;
mod with_node;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use kube::Client;
use rustix::process::Signal;

use crate::build::{Binaries, BuildError};
use crate::client::{self, ClientError};
use crate::node::{self, Link, NodeError, NodeSettings};
use crate::process::{Process, ProcessRecord, Program, tail};
pub use audit::AuditEntry;
pub use credentials::CredentialsError;
use credentials::Files;
pub use operators::Operator;
use ports::Ports;
pub use ports::free_port;
pub use settings::{Audit, Component, Settings};

/// The number of attempts to start with other ports if one was taken by another program.
const PORT_TRIES: u32 = 3;
/// The time that a component has to end by itself. A kill loses nothing, because etcd's data is on
/// disk.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why a control plane couldn't be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The folder can't be used.
    #[error("{place}: {cause}")]
    Folder {
        /// The file or folder.
        place: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
    /// The credentials can't be made.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The real node isn't running.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The custom resource definitions of an operator are missing.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The API server rejected the custom resource definitions of an operator.
    #[error("the custom resources of {name} can't be created: {cause}")]
    CustomResources {
        /// The operator.
        name: &'static str,
        /// The API server's error.
        cause: Box<kube::Error>,
    },
    /// The API server rejected the webhook configurations of an operator.
    #[error("the webhooks of {name} can't be registered: {cause}")]
    Webhooks {
        /// The operator.
        name: &'static str,
        /// The API server's error.
        cause: Box<kube::Error>,
    },
    /// The kubeconfig can't be used.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The program wasn't requested when the programs were provided.
    #[error("{0} is not one of the provided programs; provide Settings::tools()")]
    NotProvided(&'static str),
    /// A program can't be started.
    #[error("{name} cannot be started: {cause}")]
    Program {
        /// The program.
        name: &'static str,
        /// The system's error.
        cause: io::Error,
    },
    /// A program ended before it was ready.
    #[error("{name} ended ({status}) before it was ready; the end of {log}:\n{end}")]
    Ended {
        /// The program.
        name: &'static str,
        /// Its exit status.
        status: String,
        /// Its log.
        log: PathBuf,
        /// The last lines of the log.
        end: String,
    },
    /// A program runs, but didn't become ready in time.
    #[error("{name} was not ready within {} s ({last}); the end of {log}:\n{end}", patience.as_secs())]
    NotReady {
        /// The program.
        name: &'static str,
        /// The time limit.
        patience: Duration,
        /// Its last response.
        last: String,
        /// Its log.
        log: PathBuf,
        /// The last lines of the log.
        end: String,
    },
}

impl StartError {
    fn is_a_taken_port(&self) -> bool {
        matches!(self, StartError::Ended { end, .. } if end.contains("address already in use"))
    }
}

/// A running control plane. Dropping it ends its processes.
pub struct ControlPlane {
    settings: Settings,
    binaries: Binaries,
    files: Files,
    ports: Ports,
    link: Option<Link>,
    client: Client,
    processes: BTreeMap<Component, Process>,
    ready_in: Duration,
    audit: Mutex<audit::Reader>,
}

impl ControlPlane {
    /// Starts a control plane and waits until it is ready. All components must be healthy, and it
    /// must be possible to create pods in the namespace `default`.
    pub async fn start(binaries: &Binaries, settings: Settings) -> Result<Self, StartError> {
        let mut tries = 1;
        loop {
            match Self::try_start(binaries, settings.clone()).await {
                Err(error) if error.is_a_taken_port() && tries < PORT_TRIES => tries += 1,
                outcome => return outcome,
            }
        }
    }

    async fn try_start(binaries: &Binaries, mut settings: Settings) -> Result<Self, StartError> {
        let began = Instant::now();
        let unusable = |place: &Path| {
            let place = place.to_owned();
            move |cause| StartError::Folder { place, cause }
        };
        fs::create_dir_all(&settings.folder).map_err(unusable(&settings.folder))?;
        // The programs run in this folder and also get its path as an argument, so the path must be
        // absolute.
        settings.folder = fs::canonicalize(&settings.folder).map_err(unusable(&settings.folder))?;
        let files = Files::of(&settings.folder);
        let ports = Ports::free().map_err(unusable(&settings.folder))?;
        let link = settings.node.as_ref().map(|node| Link::choose(&settings.folder, node.range)).transpose()?;
        let api_server = SocketAddrV4::new(link.map_or(Ipv4Addr::LOCALHOST, Link::host), ports.api_server);
        credentials::provide(&files, api_server)?;
        write_configurations(&files, &settings, ports, link)?;
        let client = client::connect(&files.at("kubeconfig")).await?;
        let mut plane = Self {
            settings,
            binaries: binaries.clone(),
            files,
            ports,
            link,
            client,
            processes: BTreeMap::new(),
            ready_in: Duration::ZERO,
            audit: Mutex::default(),
        };
        plane.open_link().await?;
        // The API server itself waits for etcd.
        plane.launch(Component::Etcd)?;
        plane.launch(Component::ApiServer)?;
        plane.until_ready(Component::ApiServer).await?;
        plane.start_node().await?;
        let of_its_own = |c: &Component| matches!(c, Component::Etcd | Component::ApiServer) || c.is_of_node();
        let others = Component::ALL.into_iter().filter(|c| !of_its_own(c) && plane.settings.has(*c));
        let others: Vec<Component> = others.collect();
        // The garbage collector looks for new kinds at its start, and then only every 30 seconds.
        for component in &others {
            plane.install(*component).await?;
        }
        for component in &others {
            plane.launch(*component)?;
            if *component == Component::VolcanoWebhooks {
                // Volcano's other programs begin by creating queues, which need its webhooks.
                plane.until_ready(*component).await?;
            }
        }
        for component in others {
            plane.until_ready(component).await?;
        }
        plane.until_node_ready().await?;
        plane.ready_in = began.elapsed();
        Ok(plane)
    }

    /// Returns the duration of the start.
    pub fn ready_in(&self) -> Duration {
        self.ready_in
    }

    /// Returns its folder.
    pub fn folder(&self) -> &Path {
        &self.settings.folder
    }

    /// Returns the administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.files.at("kubeconfig")
    }

    /// Returns the settings of its real node.
    pub fn node(&self) -> Option<&NodeSettings> {
        self.settings.node.as_ref()
    }

    /// Returns the addresses between it and its real node, if it has one.
    pub fn link(&self) -> Option<Link> {
        self.link
    }

    /// Returns a client with the administrator's rights.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Creates custom resource definitions. Returns once the API server serves their resources.
    pub async fn serve(&self, definitions: &[serde_json::Value]) -> kube::Result<()> {
        extensions::serve(&self.client, definitions).await
    }

    /// Returns the audit log so far.
    pub fn audited(&self) -> io::Result<Vec<AuditEntry>> {
        self.audit.lock().unwrap_or_else(PoisonError::into_inner).read(&self.files.at("audit.log"))
    }

    /// Returns the process of a component, if it runs.
    pub fn process(&self, component: Component) -> Option<&Process> {
        self.processes.get(&component)
    }

    /// Describes the first component that has ended by itself, with the end of its log.
    pub fn crash(&self) -> Option<String> {
        let has_ended = |process: &&Process| !process.record().is_some_and(ProcessRecord::exists);
        let program = self.processes.values().find(has_ended)?.program();
        Some(format!("{} has ended; the end of its log:\n{}", program.name, tail(&program.log())))
    }

    /// Returns the IDs of its processes.
    pub fn pids(&self) -> Vec<i32> {
        self.processes.values().filter_map(Process::pid).collect()
    }

    /// Kills a component, like a crash.
    ///
    /// For [`Component::Node`] this also kills everything that runs on the node, like a power
    /// failure. [`start_node_again`](Self::start_node_again) restarts it.
    pub fn kill(&mut self, component: Component) {
        if let Some(mut process) = self.processes.remove(&component) {
            process.end(Duration::ZERO);
        }
        if component == Component::Node {
            self.processes.retain(|component, _| !component.is_in_node());
        }
    }

    /// Suspends a component. Its connections stay open, but it doesn't respond until it is
    /// [resumed](Self::resume).
    pub fn stall(&self, component: Component) {
        if let Some(process) = self.process(component) {
            process.stall();
        }
    }

    /// Resumes a suspended component.
    pub fn resume(&self, component: Component) {
        if let Some(process) = self.process(component) {
            process.signal(Signal::CONT);
        }
    }

    /// Restarts a killed component with the same address and data, and waits until it is ready.
    pub async fn start_again(&mut self, component: Component) -> Result<(), StartError> {
        self.kill(component);
        self.launch(component)?;
        self.redirect_signals(component).await?;
        self.until_ready(component).await
    }

    /// Ends its processes. Those that depend on others end first. The folder remains.
    pub fn stop(self) {
        // If cgroups can't be removed yet, the next start in this folder removes them.
        let _ = self.end();
    }

    /// Like [`stop`](Self::stop), but fails if anything of the real node remains.
    pub fn end(mut self) -> Result<(), NodeError> {
        while let Some((_, mut process)) = self.processes.pop_last() {
            process.end(END_TIMEOUT);
        }
        node::clear(&self.settings.folder)
    }

    /// Lets its processes continue. Their records in the folder identify them. This is for
    /// processes that were started as [`Detached`](crate::process::Lifetime::Detached).
    pub fn release(mut self) {
        std::mem::take(&mut self.processes).into_values().for_each(Process::release);
    }

    fn launch(&mut self, component: Component) -> Result<(), StartError> {
        let name = component.name();
        let binary = match component.tool() {
            Some(tool) => Some(self.binaries.path(tool).ok_or(StartError::NotProvided(name))?),
            None => None,
        };
        let (settings, files, ports, link) = (&self.settings, &self.files, self.ports, self.link);
        let (path, arguments) = match (binary, link) {
            (Some(binary), _) if !component.is_of_node() => {
                (binary.to_owned(), arguments::of(component, settings, files, ports, link))
            }
            (_, Some(link)) => node::program(component, &settings.folder, link, binary, self.holder_of(component)),
            (_, None) => return Err(StartError::NotProvided(name)),
        };
        let program = Program {
            name,
            path,
            arguments,
            environment: arguments::environment(component, settings, files, ports, link),
            folder: self.settings.folder.clone(),
            lifetime: self.settings.lifetime,
        };
        let process = program.start().map_err(|cause| StartError::Program { name, cause })?;
        self.processes.insert(component, process);
        Ok(())
    }

    /// Waits until a component is ready. Fails at once if it ends, or one that it depends on.
    async fn until_ready(&mut self, component: Component) -> Result<(), StartError> {
        let began = Instant::now();
        let probe = ready::Probe::of(component, &self.files, self.ports, &self.client, self.link).await?;
        loop {
            let last = match probe.ask().await {
                Ok(()) => return Ok(()),
                Err(last) => last,
            };
            for (component, process) in &mut self.processes {
                if let Some(status) = process.ended() {
                    let log = process.program().log();
                    let end = tail(&log);
                    return Err(StartError::Ended { name: component.name(), status: status.to_string(), log, end });
                }
            }
            let patience = self.settings.patience;
            if began.elapsed() > patience {
                let log = self.files.at(&format!("{}.log", component.name()));
                let end = tail(&log);
                return Err(StartError::NotReady { name: component.name(), patience, last, log, end });
            }
            tokio::time::sleep(ready::POLL_INTERVAL).await;
        }
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        // Processes that depend on others end first, so that they don't log lost connections.
        let any = !self.processes.is_empty();
        while self.processes.pop_last().is_some() {}
        if any {
            // The next start in this folder removes what remains.
            let _ = node::clear(&self.settings.folder);
        }
    }
}

fn write_configurations(
    files: &Files,
    settings: &Settings,
    ports: Ports,
    link: Option<Link>,
) -> Result<(), CredentialsError> {
    let write = |name: &str, text: &str| credentials::write_private(&files.at(name), text);
    write("audit-policy.yaml", &audit::policy(settings.audit))?;
    let pod_security = serde_json::json!({
        "apiVersion": "pod-security.admission.config.k8s.io/v1", "kind": "PodSecurityConfiguration",
        "defaults": {"enforce": settings.default_pod_security},
    });
    let admission = serde_json::json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration",
        "plugins": [{"name": "PodSecurity", "configuration": pod_security}],
    });
    write("admission.yaml", &admission.to_string())?;
    operators::write_configurations(files, settings, ports)?;
    write("kwok.yaml", crate::fake::STAGES)?;
    write("Corefile", &arguments::corefile(files, ports, link))?;
    let scheduler = serde_json::json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": {"kubeconfig": files.kubeconfig_of(Component::Scheduler), "qps": 5000, "burst": 5000},
        "leaderElection": {"leaderElect": false},
    });
    write("scheduler.yaml", &format!("{scheduler:#}\n"))
}
