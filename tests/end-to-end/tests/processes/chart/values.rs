//! What the chart renders and rejects, without a cluster.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use serde_json::Value;

use super::{AGENT, COORDINATOR, Manifests, NODE, Shell, TEMPLATE, has, id, with_helm};
use crate::TestResult;
use crate::environment::TestEnvironment;
use crate::task_pages::examples;

pub fn kustomize_folders_are_current(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    with_helm(test_env, |shell| {
        shell.run("deploy/generate --check")?;
        let edited = "cp -rL deploy copy; sed -i s/250m/251m/ copy/chart/values.yaml; copy/generate --check";
        shell.expect(1, edited)?.says("stale")?;
        let chart = shell.manifests(
            "helm template deploy/chart -n tidewater --kube-version 1.34.0 -f deploy/kustomize-values.yaml",
        )?;
        let folders = shell.manifests(
            "for part in deploy/*/kustomization.yaml; do echo ---; kubectl kustomize $(dirname $part); done",
        )?;
        let ids = |manifests: &Manifests| manifests.0.iter().map(id).collect::<BTreeSet<_>>();
        let unlisted = &ids(&chart) ^ &ids(&folders);
        ensure!(unlisted.is_empty(), "the kustomizations and the chart differ in {unlisted:?}");
        let version = env!("CARGO_PKG_VERSION");
        has(&shell.manifests("helm show chart deploy/chart")?.0[0], &format!("version: {version}"))?;
        has(chart.container(AGENT)?, &format!("image: localhost/tidewater:{version}"))
    })
}

/// Arguments of `--set`, and what their errors say.
const BAD_VALUES: &[(&str, &str)] = &[
    ("agnet.enabled=true", "agnet"),
    ("coordinator.storage.class=fast", "class"),
    ("agent.resources.limits.memroy=1Gi", "memroy"),
    ("coordinator.signIn.issuers[0].clientID=a", "clientID"),
    ("coordinator.replicas=2", "replicas"),
    ("coordinator.storage.size=10GB", "size"),
    ("image.repository=example.org/tidewater:1", "repository"),
    ("agent.prices.H100=-1", "H100"),
    ("agent.coordinators={a,b,c}", "coordinators"),
    ("agent.coordinators={a:1}", "one address for each"),
    ("coordinator.enabled=false", "list HOST:PORT"),
    ("coordinator.enabled=false,agent.enabled=false,node.enabled=false", "nothing is enabled"),
    ("coordinator.identitySecrets={a}", "one Secret for each"),
    ("coordinator.extraArgs={--peer=4=a:1}", "coordinator.replicas determines"),
    ("coordinator.signIn.required=false,coordinator.api.loadBalancer.enabled=true", "signIn.required"),
    ("coordinator.api.ingress.enabled=true", "ingress.host"),
    ("agent.existingConfigMap=own", "exactly one of"),
    ("agent.region=,agent.prices=null,agent.fleet=fleet.toml", "--set-file agent.fleet"),
    ("agent.region=,agent.prices=null,agent.fleet=# empty", "no [[cluster]] named"),
    ("node.ca=ca.pem", "--set-file node.ca"),
    ("node.ca=-----BEGIN PRIVATE KEY-----", "private key"),
    ("node.namespace=gpu", "privileged pods"),
    ("spark.namespaces={gpu}", "control plane"),
    (r"commonLabels.app\.kubernetes\.io/name=a", "selectors"),
    ("monitoring.rules.disabled={Typo}", "no alert"),
];

pub fn bad_values_are_rejected(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    with_helm(test_env, |shell| {
        for (values, error) in BAD_VALUES {
            shell.expect(1, &format!("{TEMPLATE} --set '{values}'"))?.says(error)?;
        }
        for example in examples("configure.md", "yaml")? {
            test_env.write("example.yaml", &example)?;
            shell.render("-f example.yaml").context(example)?;
        }
        Ok(())
    })
}

pub fn only_startup_settings_restart_pods(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    with_helm(test_env, |shell| {
        let before = shell.render("")?;
        ensure!(before == shell.render("")?, "the same values gave other manifests");
        let fleet = "[[cluster]]\nname = 'west'\nregion = 'us'\n[[cluster]]\nname = 'east'\nregion = 'eu'\n[cluster.prices]\nL4 = 1";
        test_env.write("same.toml", fleet)?;
        test_env.write("moved.toml", &fleet.replace("'eu'", "'asia'"))?;
        for (change, restarted) in [
            ("agent.prices.H100=3.5", None),
            ("agent.region=,agent.prices=null --set-file agent.fleet=same.toml", None),
            ("agent.region=,agent.prices=null --set-file agent.fleet=moved.toml", Some(AGENT)),
            ("'agent.coordinators={a:1,b:1,c:1}'", Some(AGENT)),
            ("'agent.gpuModels[0].model=L4,agent.gpuModels[0].labels.a=b'", Some(AGENT)),
            ("'node.ca=-----BEGIN CERTIFICATE-----'", Some(NODE)),
            ("'coordinator.signIn.issuers[0].url=https://example.org'", Some(COORDINATOR)),
        ] {
            let after = shell.render(&format!("--set {change}"))?;
            ensure!(after != before, "{change} had no effect");
            for role in [COORDINATOR, AGENT, NODE] {
                let restarts = after.spec(role)? != before.spec(role)?;
                ensure!(restarts == (restarted == Some(role)), "{change}: {role} restarts: {restarts}");
            }
        }
        Ok(())
    })
}

pub fn settings_reach_their_objects(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    with_helm(test_env, |shell| {
        let without_udp =
            shell.render("--set coordinator.enabled=false,agent.coordinatorUrl=https://a.example:8443")?;
        has(
            without_udp.container(AGENT)?,
            "env: [{name: TIDEWATER_AGENT_COORDINATOR_URL, value: 'https://a.example:8443'}]",
        )?;
        has(without_udp.spec("NetworkPolicy/agent")?, "egress: [{ports: [{port: 8443, protocol: TCP}]}]")?;
        let all = shell.render("-f custom.yaml")?;
        for object in &all.0 {
            has(&object["metadata"]["labels"], "team: 'no'")?;
            ensure!(object["kind"] != "Secret");
            if object["kind"] == "Service" {
                has(&object["spec"], "ipFamilyPolicy: PreferDualStack")?;
            }
        }
        let text = serde_json::to_string(&all.0)?;
        for default in ["tidewater-nodes", "agent.tidewater", ":tidewater:", "'tidewater'", "spark'", "coordinator-2"] {
            ensure!(!text.contains(default), "{default} is hard-coded");
        }
        for role in [COORDINATOR, AGENT, NODE] {
            has(all.pod(role)?, "imagePullSecrets: [{name: '123'}]")?;
            has(all.container(role)?, "image: registry.example.org:5000/tw:1.10")?;
        }
        has(all.pod(COORDINATOR)?, "volumes: [{secret: {secretName: 'true', optional: false}}, {name: more}]")?;
        has(all.container(COORDINATOR)?, "args: ['--peer=1=coordinator-1.coordinators:7600', --max-stored=2Gi]")?;
        has(
            all.spec("Service/coordinator-1-outside")?,
            "{externalTrafficPolicy: Cluster, ports: [{nodePort: 30601}]}",
        )?;
        has(all.spec("NetworkPolicy/agent")?, "egress: [{ports: [{port: 30601, protocol: UDP}]}]")?;
        has(all.spec("NetworkPolicy/coordinator")?, "ingress: [{from: [{ipBlock: {}}], ports: [{port: 7700}]}]")?;
        has(all.pod(AGENT)?, "{nodeSelector: {pool: system}, tolerations: [{key: CriticalAddonsOnly}]}")?;
        let agent = all.container(AGENT)?;
        has(agent, "args: [--own-namespace=gpu, '--guard-image=registry.example.org:5000/tw:1.10']")?;
        has(agent, r#"args: ["--pod-annotation=note=a: \"b\" # $$(CLUSTER)\n{{ c }}"]"#)?;
        has(all.pod(NODE)?, "securityContext: {runAsNonRoot: true}")?;
        program_accepts_settings(shell, &all)
    })
}

/// Each role gets past its arguments and settings, up to the first file that only its pod has.
fn program_accepts_settings(shell: &Shell<'_>, all: &Manifests) -> anyhow::Result<()> {
    for (config_map, file) in [("ConfigMap/agent", "fleet.toml"), ("ConfigMap/coordinator", "access.yaml")] {
        shell.test_env.write(file, all.get(config_map)?["data"][file].as_str().context(file)?)?;
    }
    let home = shell.test_env.path("").display().to_string();
    let localize = |argument: &str| {
        if let Some((flag, _)) = argument.split_once("=[::]:") {
            return format!("{flag}=127.0.0.1:0");
        }
        let expanded = argument.replace("$(CLUSTER)", "east").replace("$(COORDINATOR_1)", "127.0.0.1:1");
        expanded.replace("=/settings/", "=/").replace("=/", &format!("={home}"))
    };
    for role in [COORDINATOR, AGENT] {
        let arguments = all.container(role)?["args"].as_array().context("args")?;
        let arguments: Vec<_> = arguments.iter().filter_map(Value::as_str).map(localize).collect();
        let result = shell.test_env.run(&arguments.iter().map(String::as_str).collect::<Vec<_>>())?;
        result.says(&format!("{home}identity"))?;
    }
    Ok(())
}

pub fn monitoring_follows_roles(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    with_helm(test_env, |shell| {
        let enable = "--set=monitoring.{monitors,rules,dashboards}.enabled=true";
        let all = shell.render(enable)?;
        let alerts = shell.manifests("cat deploy/chart/files/alerts.yaml")?;
        ensure!(all.spec("PrometheusRule/tidewater")? == &alerts.0[0], "the alerts differ from their file");
        let dashboard = &all.get("ConfigMap/tidewater-dashboard-fleet")?["data"]["tidewater-fleet.json"];
        ensure!(*dashboard == shell.run("cat deploy/chart/files/dashboards/fleet.json")?);
        let names_pools = "env: [{name: TIDEWATER_PUBLIC_POOL_METRICS, value: 'true'}]";
        has(all.container(COORDINATOR)?, names_pools)?;
        let open_port = shell.render(&format!("{enable} -f deploy/chart/values-eks.yaml"))?;
        ensure!(has(open_port.container(COORDINATOR)?, names_pools).is_err());

        let member = shell.render(&format!("{enable} --set 'coordinator.enabled=false,agent.coordinators={{a:1}}'"))?;
        has(member.spec("PodMonitor/agent")?, "podMetricsEndpoints: [{port: probes}]")?;
        has(member.spec("NetworkPolicy/agent-metrics")?, "ingress: [{ports: [{port: probes}]}]")?;
        let groups = &member.spec("PrometheusRule/tidewater")?["groups"];
        ensure!(groups[0]["name"] == "tidewater-agents" && groups[1].is_null(), "{groups:#}");
        let alert = &groups[0]["rules"][0]["alert"];
        let fewer = shell.render(&format!("{enable} --set-json 'monitoring.rules.disabled=[{alert}]'"))?;
        ensure!(!fewer.spec("PrometheusRule/tidewater")?.to_string().contains(&alert.to_string()));
        Ok(())
    })
}
