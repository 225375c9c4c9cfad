//! A careless user exhausts each shared resource in turn, while another user and an admin go on working.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use anyhow::{Context, bail, ensure};

use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::Federation;
use super::laptop::Laptop;
use super::task_pages::example_with;
use crate::TestResult;

/// With this many connections, each resource's own limit for a user comes first.
const LIMITS: &str = "limits: {connections: 700, requestsPerSecond: 1000, bytesPerSecond: 1Gi, queuedWorkloads: 20}";
const CONFIG_MAPS: &str = "GET /api/v1/namespaces/team-a/configmaps";

/// One way to use something up: a request whose connection stays open, and is never read after its head.
struct Accident {
    resource: &'static str,
    /// `{job}` stands for one of the user's jobs, and `{port}` for a port that accepts connections.
    request: &'static str,
    headers: &'static str,
    /// The number of requests that are served.
    share: usize,
    refusal: &'static str,
}

const ACCIDENTS: [Accident; 5] = [
    Accident {
        resource: "logs",
        request: "GET /logs/team-a/{job}?follow=true",
        headers: "",
        share: 256,
        refusal: "256 open logs for one user",
    },
    Accident {
        resource: "tunnels",
        request: "POST /apis/tidewater.dev/v1/namespaces/team-a/workloads/{job}/portforward?port={port}",
        headers: "connection: upgrade\r\nupgrade: tidewater-bytes\r\n",
        share: 64,
        refusal: "64 connections into jobs for one user",
    },
    Accident {
        resource: "pages",
        request: "GET /events",
        headers: "",
        share: 100,
        refusal: "100 open pages for one user",
    },
    Accident {
        resource: "transfers",
        request: "PUT /code/team-a/chunk",
        headers: "content-length: 4194304\r\nexpect: 100-continue\r\n",
        share: 64,
        refusal: "256 MiB of unfinished transfers for one user",
    },
    Accident {
        resource: "watches",
        request: "GET /api/v1/namespaces/team-a/services?watch=true",
        headers: "",
        share: 700,
        refusal: "limits.connections",
    },
];

const SET_UP: &str = r#"
tidewater access apply -f bindings.yaml
for job in 0 1 2; do as_user alice submit -n team-a --name quiet-$job --env "$MARKED" -- sh -c 'echo up; exec sleep 900'; done
for job in 0 1 2; do as_user alice wait -n team-a quiet-$job --for running; done
for number in $(seq 40); do
  printf '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"c%s"},"data":{"a":"%0250000d"}}' $number 0 |
    curl -sf --noproxy '*' -o /dev/null -H "authorization: Bearer $(cat alice.token)" -H 'content-type: application/json' \
      --data-binary @- "$PLAIN/api/v1/namespaces/team-a/configmaps"
done
"#;

/// The commands that must work meanwhile. Even the careless user can still stop a job.
const OTHERS_WORK: &str = r#"
as_user bob submit -n team-b --name $NAME --env "$MARKED" -- sh -c 'echo result=42; exec sleep 900'
as_user bob wait -n team-b $NAME --for running
eventually prints result=42 as_user bob logs -n team-b $NAME
same "$(as_user bob exec -n team-b $NAME -- echo inside)" inside
as_user bob cancel -n team-b $NAME
fails 1 cancelled as_user bob wait -n team-b $NAME
eventually prints result=42 cat $COORDINATOR/logs/team-b/$(as_user bob get -n team-b $NAME -o json | python3 -c 'import json,sys; print(json.load(sys.stdin)["metadata"]["uid"])').1.main.log
same "$(tidewater exec -n team-a quiet-0 -- echo admin)" admin
same "$(tidewater logs -n team-a quiet-0)" up
as_user alice cancel -n team-a --mine --selector spare=$NAME
fails 1 cancelled tidewater wait -n team-a spare-$NAME
"#;

/// Schedules whose runs can't start fill the user's share of the queue, and no more.
const FILL_QUEUE: &str = r#"
for number in $(seq 12); do as_user alice submit -n team-a --name s$number --schedule '@every 10s' --cpu 1000 -- true; done
all_skips() { for number in $(seq 12); do as_user alice describe -n team-a s$number; done; }
eventually prints 'limit of queued workloads' all_skips
same "$(as_user alice get -n team-a -o json | python3 -c 'import json,sys; print(sum(one["status"]["phase"] == "Queued" for one in json.load(sys.stdin)["items"]))')" 20
fails 1 'queued workloads' as_user alice submit -n team-a --retry-for 0s -- true
"#;

/// The careless user's connections.
struct Careless {
    address: String,
    token: String,
    port: u16,
}

impl Careless {
    /// Returns the open connection, or the message of a refusal.
    fn send(&self, request: &str, headers: &str, number: usize) -> anyhow::Result<Result<TcpStream, String>> {
        let request =
            request.replace("{job}", &format!("quiet-{}", number % 3)).replace("{port}", &self.port.to_string());
        let mut stream = TcpStream::connect(&self.address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        // A small buffer leaves unread responses with the server.
        rustix::net::sockopt::set_socket_recv_buffer_size(&stream, 4096)?;
        let head =
            format!("{request} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {}\r\n{headers}\r\n", self.token);
        stream.write_all(head.as_bytes())?;
        let mut response = vec![0; 2048];
        let mut length = stream.read(&mut response)?;
        match &response[9..12] {
            b"100" | b"101" | b"200" => return Ok(Ok(stream)),
            b"429" if !response[..length].trim_ascii_end().ends_with(b"}") => {
                length += stream.read(&mut response[length..])?
            }
            b"429" => {}
            _ => bail!("{request}: {}", String::from_utf8_lossy(&response[..length])),
        }
        Ok(Err(String::from_utf8_lossy(&response[..length]).into_owned()))
    }

    /// Repeats a request until it is refused. The requests of an earlier round may take a moment to be released.
    fn exhaust(&self, accident: &Accident) -> anyhow::Result<Vec<TcpStream>> {
        let mut open = vec![];
        wait_for(accident.resource, TIMEOUT, || {
            loop {
                ensure!(open.len() <= accident.share, "{} requests were served", open.len());
                match self.send(accident.request, accident.headers, open.len())? {
                    Ok(stream) => open.push(stream),
                    Err(_) if open.len() < accident.share => return Ok(None),
                    Err(refusal) if refusal.contains(accident.refusal) => return Ok(Some(())),
                    Err(refusal) => bail!("{refusal}"),
                }
            }
        })?;
        Ok(open)
    }
}

pub fn each_resource_has_a_share(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 1)?;
    let plain = federation.api.places()[0].clone();
    let secure = plain.replace("http:", "https:");
    let admin = Laptop::of(test_env, std::slice::from_ref(&secure))
        .with("TIDEWATER_KUBECONFIG", test_env.path("access/admin.kubeconfig").display())
        .with("PLAIN", &plain)
        .with("COORDINATOR", federation.data_dir(1).display());
    admin.run(&format!(
        "tidewater access init --dir access --url {secure}; echo '{LIMITS}' >>access/coordinator/access.yaml"
    ))?;
    let access = test_env.path("access/coordinator/access.yaml").display().to_string();
    federation.coordinator_arguments = vec!["--access".into(), access];
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    test_env.write("bindings.yaml", &example_with("access.md", "yaml", "kind: AccessBinding")?)?;
    admin.run(
        "eventually prints Ready tidewater clusters
         tidewater token create alice --group team-a | tail -1 >alice.token
         tidewater token create bob --group team-b | tail -1 >bob.token",
    )?;
    admin.run(SET_UP)?;

    let listener = TcpListener::bind("127.0.0.1:0")?;
    rustix::net::listen(&listener, 1024)?;
    let alice = Careless {
        address: plain.trim_start_matches("http://").into(),
        token: std::fs::read_to_string(test_env.path("alice.token"))?.trim().into(),
        port: listener.local_addr()?.port(),
    };
    // There are 10 MB of ConfigMaps, of which no watch holds a copy.
    let memory_before = resident_mib(federation.coordinator(1)?.pid())?;
    let watch = |_| alice.send(&format!("{CONFIG_MAPS}?watch=true"), "", 0)?.map_err(anyhow::Error::msg);
    let watches: Vec<TcpStream> = (0..16).map(watch).collect::<Result<_, _>>()?;
    let growth = resident_mib(federation.coordinator(1)?.pid())?.saturating_sub(memory_before);
    ensure!(growth < 80, "16 watches have taken {growth} MiB");
    drop((watches, alice.send(CONFIG_MAPS, "", 0)?.map_err(anyhow::Error::msg)?));

    let add_spare = "as_user alice submit -n team-a --name spare-$NAME --label spare=$NAME --hold -- true";
    for accident in &ACCIDENTS {
        let admin = admin.clone().with("NAME", accident.resource);
        admin.run(add_spare)?;
        // The second round shows that clients who leave release all that they had.
        drop(alice.exhaust(accident)?);
        let held = alice.exhaust(accident)?;
        admin.run(OTHERS_WORK).context(accident.resource)?;
        if accident.resource == "transfers" {
            ensure!(alice.send(CONFIG_MAPS, "", 0)?.is_err(), "a large response is a transfer too");
        }
        drop(held);
    }
    let admin = admin.with("NAME", "queue");
    admin.run(add_spare)?;
    admin.run(FILL_QUEUE)?;
    admin.run(OTHERS_WORK).context("queue")?;
    admin.run("for job in 0 1 2; do tidewater cancel -n team-a quiet-$job; fails 1 cancelled tidewater wait -n team-a quiet-$job; done")?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

fn resident_mib(pid: i32) -> anyhow::Result<u64> {
    let pages = std::fs::read_to_string(format!("/proc/{pid}/statm"))?;
    Ok(pages.split(' ').nth(1).context("no resident size")?.parse::<u64>()? / 256)
}
