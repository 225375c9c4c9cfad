"""Runs each case against Tidewater and against CRDs of the same shape, and compares what the clients saw.

Usage: KUBECTL=PATH python compare.py KUBECONFIG_OF_TIDEWATER KUBECONFIG_OF_API_SERVER [CASE...]
"""

import difflib
import json
import subprocess
import sys

import client_cases
import kubectl_cases
from server import GROUP, ROOT, VERSION, Json, Server


def definition(tidewater: Server, resource: Json) -> Json:
    """Makes a CRD from Tidewater's own discovery, OpenAPI schema and table columns."""
    schemas = json.loads(tidewater.send("GET", f"/openapi/v3{ROOT}")[1])["components"]["schemas"]
    schema = schemas[f"dev.tidewater.{VERSION}.{resource['kind']}"]
    del schema["x-kubernetes-group-version-kind"]
    schema["properties"]["metadata"] = {"type": "object"}
    as_table = {"Accept": "application/json;as=Table;v=v1;g=meta.k8s.io"}
    table = json.loads(tidewater.send("GET", f"{ROOT}/{resource['name']}", None, as_table)[1])
    columns = [
        {"name": one["name"], "type": one["type"], "priority": one["priority"], "jsonPath": ".status.none"}
        for one in table["columnDefinitions"][1:]
    ]
    version = {"name": VERSION, "served": True, "storage": True, "subresources": {"status": {}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{resource['name']}.{GROUP}"},
        "spec": {
            "group": GROUP,
            "names": {"plural": resource["name"], "kind": resource["kind"], "shortNames": resource["shortNames"]},
            "scope": "Namespaced" if resource["namespaced"] else "Cluster",
            "versions": [version | {"schema": {"openAPIV3Schema": schema}, "additionalPrinterColumns": columns}],
        },
    }


def install(tidewater: Server, reference: Server) -> None:
    for resource in json.loads(tidewater.send("GET", ROOT)[1])["resources"]:
        if "/" not in resource["name"]:
            crd = definition(tidewater, resource)
            code, text = reference.send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
            assert code == 201, text
    subprocess.run(reference.command("wait crd --all --for=condition=Established --timeout=120s"), check=True)


def lines(server: Server) -> list[str]:
    return json.dumps(server.observed, indent=1, sort_keys=True).splitlines()


def main(own_kubeconfig: str, reference_kubeconfig: str, *names: str) -> int:
    install(Server(own_kubeconfig, "default"), Server(reference_kubeconfig, "default"))
    failures, observations = 0, 0
    for case in [case for case in client_cases.CASES + kubectl_cases.CASES if not names or case.__name__ in names]:
        namespace = case.__name__.replace("_", "-")
        own, reference = Server(own_kubeconfig, namespace), Server(reference_kubeconfig, namespace)
        reference.send("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        case(reference)
        case(own)
        differences = list(difflib.unified_diff(lines(reference), lines(own), "CRD", "Tidewater", lineterm="", n=6))
        print(case.__name__, "differs" if differences else "agrees", *differences, sep="\n" if differences else " ")
        failures, observations = failures + bool(differences), observations + len(own.observed)
    print(f"{observations} observations, {failures} cases differ")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
