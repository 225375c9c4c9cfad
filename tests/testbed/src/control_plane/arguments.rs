//! The command lines of all components. They listen only on loopback or on the link to the real
//! node.

use std::ffi::OsString;

use super::credentials::{Files, SERVICE_RANGE};
use super::operators;
use super::ports::Ports;
use super::settings::{Component, Settings};
use crate::fake::FAKE_LABEL;
use crate::node::Link;

/// The time without a lease renewal after which a node counts as lost. kwok renews leases every
/// five minutes.
const FAKE_NODE_GRACE: &str = "25m";

/// Builds arguments of the form `--flag=value`, so that a value can begin with any character.
pub(super) struct ArgumentList(Vec<OsString>);

impl ArgumentList {
    pub(super) fn set(mut self, flag: &str, value: impl Into<OsString>) -> Self {
        let mut argument = OsString::from(format!("--{flag}="));
        argument.push(value.into());
        self.0.push(argument);
        self
    }
}

/// Returns the arguments of a component.
pub(super) fn of(
    component: Component,
    settings: &Settings,
    files: &Files,
    ports: Ports,
    link: Option<Link>,
) -> Vec<OsString> {
    let list = ArgumentList(vec![]);
    match component {
        Component::Etcd => etcd(list, files, ports),
        Component::ApiServer => api_server(list, settings, files, ports, link),
        Component::ControllerManager => controller_manager(list, settings, files, ports),
        Component::Scheduler => scheduler(list, files, ports),
        Component::Kwok => kwok(list, files, ports),
        Component::CoreDns => list.set("conf", files.at("Corefile")),
        Component::KubeRay => kuberay(list, files, ports),
        Component::SparkOperator => spark_operator(list, settings, files, ports),
        Component::TrainingOperator => operators::training(list, settings, files, ports),
        Component::JobSet | Component::LeaderWorkerSet | Component::Trainer => {
            operators::configured(list, component, files)
        }
        Component::MpiOperator => operators::mpi(list, files, ports),
        Component::VolcanoWebhooks => operators::volcano_webhooks(list, files, ports),
        Component::VolcanoControllers | Component::VolcanoScheduler => operators::volcano(list, component, files),
        // The components of the real node have their own command lines.
        Component::NodeNetwork | Component::Node | Component::Containerd => list,
        Component::Kubelet | Component::KubeProxy => list,
    }
    .0
}

fn etcd(list: ArgumentList, files: &Files, ports: Ports) -> ArgumentList {
    let clients = format!("http://127.0.0.1:{}", ports.etcd);
    let peers = format!("http://127.0.0.1:{}", ports.etcd_peer);
    list.set("name", "testbed")
        .set("data-dir", files.at("etcd"))
        .set("listen-client-urls", &clients)
        .set("advertise-client-urls", &clients)
        .set("listen-peer-urls", &peers)
        .set("initial-advertise-peer-urls", &peers)
        .set("initial-cluster", format!("testbed={peers}"))
        .set("logger", "zap")
        .set("log-level", "warn")
}

fn api_server(
    list: ArgumentList,
    settings: &Settings,
    files: &Files,
    ports: Ports,
    link: Option<Link>,
) -> ArgumentList {
    // Simulated nodes have only a name, which must not be looked up in the machine's DNS.
    let list = list.set("kubelet-preferred-address-types", "InternalIP");
    let list = match link {
        // Pods reach the API server through its service, whose endpoint is this address.
        Some(link) => list
            .set("bind-address", link.host().to_string())
            .set("advertise-address", link.host().to_string())
            .set("authorization-mode", "Node,RBAC")
            .set("kubelet-client-certificate", files.at("kubelet-client.crt"))
            .set("kubelet-client-key", files.at("kubelet-client.key")),
        None => list
            .set("bind-address", "127.0.0.1")
            .set("advertise-address", "127.0.0.1")
            .set("authorization-mode", "RBAC")
            // The endpoint of a service can't be on loopback, so the `kubernetes` service has none.
            .set("endpoint-reconciler-type", "none"),
    };
    let list = list
        .set("etcd-servers", format!("http://127.0.0.1:{}", ports.etcd))
        .set("secure-port", ports.api_server.to_string())
        .set("tls-cert-file", files.at("server.crt"))
        .set("tls-private-key-file", files.at("server.key"))
        .set("cert-dir", files.at("api-server-certificates"))
        .set("client-ca-file", files.at("ca.crt"))
        .set("token-auth-file", files.at("tokens.csv"))
        .set("service-account-issuer", "https://kubernetes.default.svc")
        .set("service-account-key-file", files.at("service-accounts.pub"))
        .set("service-account-signing-key-file", files.at("service-accounts.key"))
        .set("service-cluster-ip-range", SERVICE_RANGE)
        .set("allow-privileged", "true")
        .set("admission-control-config-file", files.at("admission.yaml"))
        // As on GKE and EKS: pods that request a GPU tolerate the taint of its nodes.
        .set("enable-admission-plugins", "ExtendedResourceToleration")
        // Tests send many requests at once. With the defaults of 400 and 200, some would get status
        // 429.
        .set("max-requests-inflight", "3000")
        .set("max-mutating-requests-inflight", "1500")
        .set("audit-policy-file", files.at("audit-policy.yaml"))
        .set("audit-log-path", files.at("audit.log"))
        // In MB, so that there is always a single file.
        .set("audit-log-maxsize", "1000000");
    let list = settings.api_server_flags.iter().fold(list, |list, (flag, value)| list.set(flag, value));
    if settings.has(Component::ControllerManager) {
        list
    } else {
        // Nothing creates service accounts here, and with this plugin no pod would be admitted
        // without one.
        list.set("disable-admission-plugins", "ServiceAccount")
    }
}

fn controller_manager(list: ArgumentList, settings: &Settings, files: &Files, ports: Ports) -> ArgumentList {
    let list = serving(list, files, ports.controller_manager)
        .set("kubeconfig", files.kubeconfig_of(Component::ControllerManager))
        .set("service-account-private-key-file", files.at("service-accounts.key"))
        .set("root-ca-file", files.at("ca.crt"))
        .set("use-service-account-credentials", "true")
        .set("allocate-node-cidrs", "false")
        .set("leader-elect", "false")
        .set("kube-api-qps", "500")
        .set("kube-api-burst", "1000");
    if !settings.has(Component::Kwok) && !settings.has_silent_nodes {
        return list;
    }
    list.set("node-monitor-grace-period", FAKE_NODE_GRACE)
        // This controller updates every node with the time for which its kubelet may cache secrets,
        // and again each time the fleet has grown.
        .set("controllers", "*,-ttl-controller")
}

fn scheduler(list: ArgumentList, files: &Files, ports: Ports) -> ArgumentList {
    serving(list, files, ports.scheduler).set("config", files.at("scheduler.yaml"))
}

fn kwok(list: ArgumentList, files: &Files, ports: Ports) -> ArgumentList {
    list.set("kubeconfig", files.kubeconfig_of(Component::Kwok))
        .set("config", files.at("kwok.yaml"))
        .set("server-address", format!("127.0.0.1:{}", ports.kwok))
        .set("manage-all-nodes", "false")
        .set("manage-nodes-with-label-selector", format!("{}={}", FAKE_LABEL.0, FAKE_LABEL.1))
}

fn kuberay(list: ArgumentList, files: &Files, ports: Ports) -> ArgumentList {
    list.set("kubeconfig", files.kubeconfig_of(Component::KubeRay))
        .set("health-probe-bind-address", format!("127.0.0.1:{}", ports.kuberay))
        .set("metrics-addr", "0")
        .set("enable-leader-election", "false")
        // The operator doesn't run in a pod, so it can't resolve the cluster's names. It reaches
        // Ray through the API server.
        .set("use-kubernetes-proxy", "true")
}

fn spark_operator(list: ArgumentList, settings: &Settings, files: &Files, ports: Ports) -> ArgumentList {
    ArgumentList(list.0.into_iter().chain(["controller".into(), "start".into()]).collect())
        .set("kubeconfig", files.kubeconfig_of(Component::SparkOperator))
        .set("namespaces", "")
        // It reports that it is ready before it has filled its caches, and by default exits if that
        // takes 30 seconds. No kubelet restarts it here.
        .set("cache-sync-timeout", format!("{}s", settings.patience.as_secs()))
        .set("health-probe-bind-address", format!("127.0.0.1:{}", ports.spark_operator))
        .set("enable-metrics", "false")
        .set("leader-election", "false")
}

/// Returns the configuration of the DNS server, which resolves only the cluster's names.
pub(super) fn corefile(files: &Files, ports: Ports, link: Option<Link>) -> String {
    let address = link.map_or_else(|| "127.0.0.1".to_owned(), |link| link.host().to_string());
    let kubeconfig = files.kubeconfig_of(Component::CoreDns);
    format!(
        ".:53 {{\n  bind {address}\n  errors\n  ready 127.0.0.1:{}\n  kubernetes cluster.local in-addr.arpa {{\n    \
         kubeconfig \"{}\"\n    pods insecure\n    ttl 1\n  }}\n}}\n",
        ports.core_dns,
        kubeconfig.display()
    )
}

/// Returns the environment variables of a component.
pub(super) fn environment(
    component: Component,
    settings: &Settings,
    files: &Files,
    ports: Ports,
    link: Option<Link>,
) -> Vec<(&'static str, OsString)> {
    // All components are written in Go, and allocate much memory at once. An API server spent a
    // seventh of its time on garbage collection. Tests have more memory than CPU.
    let garbage = ("GOGC", "300".into());
    if component != Component::SparkOperator {
        return [vec![garbage], operators::environment(component, files)].concat();
    }
    let host = link.map_or_else(|| "127.0.0.1".to_owned(), |link| link.host().to_string());
    let spark = settings.node.as_ref().and_then(|node| node.images.spark_home());
    // The operator submits with Spark's own program, which reads credentials from the kubeconfig
    // and the address from these variables.
    let mut environment = vec![
        garbage,
        ("KUBECONFIG", files.kubeconfig_of(component).into()),
        ("KUBERNETES_SERVICE_HOST", host.into()),
        ("KUBERNETES_SERVICE_PORT", ports.api_server.to_string().into()),
    ];
    environment.extend(spark.map(|home| ("SPARK_HOME", home.into())));
    environment
}

/// Configures the component's health endpoint with the control plane's certificate.
fn serving(list: ArgumentList, files: &Files, port: u16) -> ArgumentList {
    list.set("bind-address", "127.0.0.1")
        .set("secure-port", port.to_string())
        .set("tls-cert-file", files.at("server.crt"))
        .set("tls-private-key-file", files.at("server.key"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORTS: Ports = Ports {
        etcd: 1,
        etcd_peer: 2,
        api_server: 3,
        controller_manager: 4,
        scheduler: 5,
        kwok: 6,
        core_dns: 7,
        kuberay: 8,
        spark_operator: 9,
        training_operator: 10,
        jobset: 11,
        lws: 12,
        mpi_operator: 13,
        trainer: 14,
        volcano: 15,
    };

    #[test]
    fn nothing_listens_beyond_loopback() {
        let settings = Settings::with_fake_nodes("/x");
        // The tests of the operators look at their sockets.
        let of_plane = |c: &Component| !c.is_of_node() && *c != Component::CoreDns && !operators::includes(*c);
        for component in Component::ALL.into_iter().filter(of_plane) {
            let list = of(component, &settings, &Files::of("/x".as_ref()), PORTS, None);
            let text: Vec<String> = list.iter().map(|argument| argument.to_string_lossy().into_owned()).collect();
            let listens = ["bind-address=", "listen-", "server-address=", "probe-bind-address="];
            let addresses = text.iter().filter(|a| listens.iter().any(|flag| a.contains(flag)));
            assert!(addresses.clone().all(|a| a.contains("127.0.0.1")), "{text:?}");
            assert!(addresses.count() > 0, "{component:?} listens everywhere unless it is told where");
        }
    }

    #[test]
    fn api_only_plane_disables_service_account_admission() {
        let has = |settings: Settings| {
            let list = of(Component::ApiServer, &settings, &Files::of("/x".as_ref()), PORTS, None);
            list.contains(&OsString::from("--disable-admission-plugins=ServiceAccount"))
        };
        assert!(has(Settings::api_only("/x")));
        assert!(!has(Settings::whole("/x")));
    }
}
