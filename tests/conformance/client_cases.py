"""Cases with the Python client."""

import json
import time

from kubernetes import watch

from server import APPLY, GROUP, JSON_PATCH, MERGE, ROOT, VERSION, Server, pool, workload


def create_and_replace(server: Server) -> None:
    api = server.objects
    first = server.call(api.create_namespaced_custom_object, workload("a"))
    server.call(api.create_namespaced_custom_object, workload("a"))
    server.call(api.get_namespaced_custom_object_status, "a")
    server.call(
        api.replace_namespaced_custom_object,
        "missing",
        workload("missing") | {"metadata": {"name": "missing", "resourceVersion": "1"}},
    )
    server.call(api.replace_namespaced_custom_object, "a", workload("a", priority=1))
    server.call(api.replace_namespaced_custom_object, "other", first)
    same = server.call(api.replace_namespaced_custom_object, "a", first)
    server.observe("the version stays", same["metadata"]["resourceVersion"] == first["metadata"]["resourceVersion"])
    first["spec"]["priority"] = 1
    server.call(api.replace_namespaced_custom_object, "a", first, dry_run="All")
    server.call(api.replace_namespaced_custom_object, "a", first)
    server.call(api.replace_namespaced_custom_object, "a", first)
    server.call(api.patch_namespaced_custom_object, "a", {"spec": {"priority": None}})


def write_the_status(server: Server) -> None:
    """Writes to the subresource, which ignores everything but the status."""
    api, path = server.objects, f"{server.workloads}/a/status"
    # No labels: a CRD ignores them too, but records them in `managedFields`.
    change = {"spec": {"priority": 1}}
    server.call(api.patch_namespaced_custom_object_status, "a", change)
    server.request("PATCH", f"{path}?fieldManager=test", workload("a"), APPLY)
    first = server.call(api.create_namespaced_custom_object, workload("a"))
    server.call(api.patch_namespaced_custom_object_status, "a", change)
    server.call(api.replace_namespaced_custom_object_status, "a", workload("a"))
    server.call(api.patch_namespaced_custom_object, "a", {"metadata": {"labels": {"team": "y"}}})
    server.call(api.replace_namespaced_custom_object_status, "a", first)
    # The planner may change the status between the two requests.
    for _ in range(20):
        latest = json.loads(server.send("GET", path)[1])
        code, text = server.send("PUT", path, latest | {"spec": latest["spec"] | {"priority": 2}})
        if code == 200:
            break
    server.observe("replaced", [code, json.loads(text)])
    resources = json.loads(server.send("GET", ROOT)[1])["resources"]
    server.observe("verbs", [sorted(one["verbs"]) for one in resources if one["name"] == "workloads/status"])


def generate_names(server: Server) -> None:
    body = workload("") | {"metadata": {"generateName": "run-"}}
    names = [json.loads(server.send("POST", server.workloads, body)[1])["metadata"]["name"] for _ in range(2)]
    server.observe("names", [[name[:4], len(name)] for name in set(names)])
    server.request("POST", server.workloads, workload("") | {"metadata": {}})


def reject_bad_requests(server: Server) -> None:
    path = f"{server.workloads}/a"
    server.request("POST", server.workloads, workload("a") | {"metadata": {"name": "a", "namespace": "other"}})
    server.request("POST", server.workloads, workload("a"), "text/plain")
    server.request("POST", server.workloads, [])
    server.request("PATCH", path, {}, MERGE)
    server.request("POST", server.workloads, workload("a"))
    server.request("PATCH", path, {}, "application/json")
    server.request("PATCH", path, {"metadata": {"name": "b"}}, MERGE)
    server.request("PATCH", path, {"metadata": {"resourceVersion": "1"}, "spec": {"priority": 1}}, MERGE)
    server.request("PATCH", path, {"op": "add"}, JSON_PATCH)
    failing_test = [{"op": "test", "path": "/kind", "value": "Pod"}]
    server.observe("test", server.send("PATCH", path, failing_test, {"Content-Type": JSON_PATCH})[0])
    server.observe("no manager", server.send("PATCH", path, workload("a"), {"Content-Type": APPLY})[0])
    for query in ["labelSelector=a%20b", "fieldSelector=spec.pool%3Da", "limit=1&continue=nonsense"]:
        server.request("GET", f"{server.workloads}?{query}")


def list_in_pages(server: Server) -> None:
    for number in range(5):
        server.send("POST", server.workloads, workload(f"w{number}", {"odd": str(number % 2)}))
    for query in [
        "",
        "&labelSelector=odd%3D0",
        "&labelSelector=odd+notin+(0),!x",
        "&fieldSelector=metadata.name!%3Dw1",
    ]:
        token, names = "", []
        while True:
            page = json.loads(server.send("GET", f"{server.workloads}?limit=2{query}&continue={token}")[1])
            names += [[item["metadata"]["name"] for item in page["items"]], page["metadata"].get("remainingItemCount")]
            if not (token := page["metadata"].get("continue")):
                break
        # A server may end with an empty page.
        server.observe(query, [part for part in names if part])
    for shape in ["Table", "PartialObjectMetadataList"]:
        accept = {"Accept": f"application/json;as={shape};v=v1;g=meta.k8s.io"}
        answer = json.loads(server.send("GET", f"{server.workloads}?limit=1", None, accept)[1])
        columns = [[one["name"], one["type"], one["priority"]] for one in answer.get("columnDefinitions", [])]
        server.observe(
            shape, [answer["kind"], columns, answer.get("items"), [r["object"] for r in answer.get("rows", [])]]
        )


def delete(server: Server) -> None:
    created = [json.loads(server.send("POST", server.workloads, workload(n, {"n": n}))[1]) for n in "abc"]
    path = f"{server.workloads}/a"
    server.observe("uid", server.send("DELETE", path, {"preconditions": {"uid": created[1]["metadata"]["uid"]}})[0])
    server.observe("version", server.send("DELETE", path, {"preconditions": {"resourceVersion": "1"}})[0])
    server.request(
        "DELETE", path, {"preconditions": {"uid": created[0]["metadata"]["uid"]}, "propagationPolicy": "Background"}
    )
    server.call(server.objects.delete_namespaced_custom_object, "a")
    server.call(server.objects.delete_collection_namespaced_custom_object, label_selector="n=b")
    server.call(server.objects.list_namespaced_custom_object)


def events(server: Server, path: str, query: str) -> list[list[object]]:
    lines = server.send("GET", f"{path}?watch=true&timeoutSeconds=1&{query}")[1].splitlines()
    found = [(event["type"], event["object"]["metadata"]) for event in map(json.loads, lines)]
    wanted = [(kind, metadata) for kind, metadata in found if kind != "BOOKMARK" or "annotations" in metadata]
    return [[kind, metadata.get("name"), metadata.get("annotations")] for kind, metadata in wanted]


def watch_workloads(server: Server) -> None:
    server.send("POST", server.workloads, workload("a", {"team": "x"}))
    server.send("POST", server.workloads, workload("other"))
    since = json.loads(server.send("GET", server.workloads)[1])["metadata"]["resourceVersion"]
    for method, name, body in [
        ("POST", "", workload("b")),
        ("PATCH", "/b", {"metadata": {"labels": {"team": "x"}}}),
        ("PATCH", "/other", {"spec": {"priority": 1}}),
        ("PATCH", "/a", {"metadata": {"labels": None}}),
        ("DELETE", "/a", None),
        ("DELETE", "/b", None),
    ]:
        # Tidewater may merge changes of an object that follow each other at once.
        time.sleep(0.5)
        server.send(method, server.workloads + name, body, {"Content-Type": MERGE} if method == "PATCH" else {})
    time.sleep(0.5)
    stream = watch.Watch().stream(
        server.objects.list_namespaced_custom_object,
        *[GROUP, VERSION, server.namespace, "workloads"],
        resource_version=since,
        timeout_seconds=1,
    )
    server.observe("all", [[event["type"], event["object"]] for event in stream])
    streaming_list = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    for query in [f"resourceVersion={since}&labelSelector=team", "", streaming_list]:
        server.observe(query.replace(since, "N"), events(server, server.workloads, query))


def watch_pools(server: Server) -> None:
    path, selector = f"{ROOT}/resourcepools", "labelSelector=case%3Dclient"
    server.request("PUT", f"{path}/p", pool("p") | {"metadata": {"name": "p", "resourceVersion": "1"}})
    server.request("POST", path, pool("p", {"case": "client"}))
    since = server.request("GET", f"{path}?{selector}")["metadata"]["resourceVersion"]
    server.request("POST", path, pool("q", {"case": "client"}))
    server.request("PATCH", f"{path}/p", {"spec": {"order": "leastServed"}}, MERGE)
    server.observe("continued", events(server, path, f"{selector}&resourceVersion={since}"))
    server.request("DELETE", f"{path}?{selector}")


CASES = [
    create_and_replace,
    write_the_status,
    generate_names,
    reject_bad_requests,
    list_in_pages,
    delete,
    watch_workloads,
    watch_pools,
]
