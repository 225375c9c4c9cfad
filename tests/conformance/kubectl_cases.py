"""Cases with kubectl."""

import subprocess

from server import Server, pool, workload


def create_get_and_delete(server: Server) -> None:
    server.kubectl("get wl")
    server.kubectl("create -f - --dry-run=server", workload("a"))
    server.kubectl("create -f -", workload("a", {"team": "x"}))
    server.kubectl("create -f -", workload("a"))
    server.kubectl("get wl a --show-managed-fields -o json")
    server.kubectl("get wl missing")
    server.kubectl("get wl -o wide --show-labels", shows=r"\b[A-Z]{3,}\b|(?m:^a )|team=x")
    server.kubectl("describe wl a", shows=r"(?m)^(?:Name|Namespace|Labels|Kind):.*")
    server.kubectl("wait wl/a --for=jsonpath={.metadata.labels.team}=x")
    server.kubectl("delete wl a --dry-run=server")
    server.kubectl("delete wl a")
    server.kubectl("delete wl a")
    server.kubectl("delete wl a --ignore-not-found")


def apply_on_the_client(server: Server) -> None:
    server.kubectl("apply -f -", workload("a", {"team": "x"}))
    server.kubectl("apply -f -", workload("a", {"team": "x"}))
    server.kubectl("diff -f -", workload("a", {"team": "x"}))
    server.kubectl("diff -f -", workload("a", {"team": "x"}, priority=3), shows=r"(?m)^[-+] .*")
    server.kubectl("apply -f -", workload("a", priority=3))
    server.kubectl("get wl a -o json")
    server.kubectl("apply --server-side -f -", workload("a", priority=4))
    server.kubectl("get wl a -o jsonpath={.spec.priority}")


def apply_on_the_server(server: Server) -> None:
    apply = "apply --server-side -f - --field-manager"
    server.kubectl(f"{apply} one", workload("a", {"team": "x", "old": "y"}, priority=1))
    server.kubectl(f"{apply} two", workload("a", priority=2), shows=r"error: .*")
    server.kubectl(f"{apply} two", workload("a", {"team": "x"}, priority=1))
    server.kubectl(f"{apply} one", workload("a"))
    server.kubectl("get wl a --show-managed-fields -o json")
    server.kubectl(f"{apply} one --force-conflicts", workload("a", priority=5))
    server.kubectl("diff --server-side --field-manager one -f -", workload("a", priority=5))
    server.kubectl("get wl a --show-managed-fields -o json")


def change(server: Server) -> None:
    server.kubectl("create -f -", workload("a", priority=1))
    server.kubectl("label wl a team=x")
    server.kubectl("label wl a team=y")
    server.kubectl("annotate wl a note=text")
    server.kubectl('patch wl a --type merge -p {"spec":{"retries":{"limit":2}}}')
    server.kubectl('patch wl a --type merge -p {"spec":{"retries":{"limit":2}}}')
    server.kubectl('patch wl a --type json -p [{"op":"replace","path":"/spec/priority","value":7}]')
    server.kubectl('patch wl a -p {"spec":{"priority":8}}')
    server.kubectl("edit wl a", editor="sed -i s/priority:.7/priority:\\ 9/")
    server.kubectl("label wl a team-")
    server.kubectl("get wl a --show-managed-fields -o json")


def validate(server: Server) -> None:
    server.kubectl("create -f -", workload("a", priorty=1), shows=r'\(BadRequest\)|unknown field "[^"]*"')
    server.kubectl("create -f - --validate=warn", workload("a", priorty=1))
    server.kubectl("create -f - --validate=false", workload("b", priorty=1))
    server.kubectl(
        "create -f -", workload("c", priority="high"), shows=r'The Workload "c" is invalid|spec.priority(?=:)'
    )
    server.kubectl("create -f -", workload("C_"), shows=r'The Workload "C_" is invalid: metadata.name')
    server.kubectl("create -f -", workload("c", {"team": "a b"}), shows=r"is invalid: metadata.labels")
    server.kubectl("get wl -o json")


def explain(server: Server) -> None:
    server.kubectl("explain wl.spec.batch.groups")
    server.kubectl("explain wl.spec.onClusterLoss")
    server.kubectl("explain pool.spec --recursive")
    server.kubectl("explain wl.spec.retries --output plaintext-openapiv2")


def watch(server: Server) -> None:
    server.kubectl("create -f -", workload("a", {"team": "x"}))
    line = "get wl --watch --output-watch-events --no-headers -l team=x"
    with subprocess.Popen(server.command(line), stdout=subprocess.PIPE, text=True) as watcher:
        try:
            for step in [
                "version --client",
                "annotate wl a n=1",
                "label wl a team-",
                "label wl a team=x",
                "delete wl a",
            ]:
                server.kubectl(step)
                assert watcher.stdout
                server.observe("event", watcher.stdout.readline().split()[:2])
        finally:
            watcher.kill()


def pools(server: Server) -> None:
    server.kubectl("apply -f -", pool("a", {"case": "kubectl"}))
    server.kubectl("apply -f -", pool("a", {"case": "kubectl"}))
    server.kubectl("create -f -", pool("a", {"case": "kubectl"}))
    server.kubectl("apply --server-side -f -", pool("b", {"case": "kubectl"}, parent="a"))
    server.kubectl("label pool b size=8")
    server.kubectl("apply --server-side -f -", pool("b", {"case": "kubectl"}, resources={"cpu": {"limit": 4}}))
    server.kubectl("get pools -l case=kubectl -o json")
    server.kubectl("get pools -l size>7 -o name")
    server.kubectl("delete pools -l case=kubectl")


CASES = [create_get_and_delete, apply_on_the_client, apply_on_the_server, change, validate, explain, watch, pools]
