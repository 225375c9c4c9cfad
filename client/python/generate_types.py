"""Prints `tidewater/types.py` from a coordinator's OpenAPI document.

kubectl get --raw /openapi/v3/apis/tidewater.dev/v1 | python generate_types.py > tidewater/types.py
"""

import json
import keyword
import sys
from typing import Any

ROOTS = ("Workload", "Capacity")
SCALARS = {"string": "str", "integer": "int", "number": "float", "boolean": "bool"}
WIDTH = 120
HEADER = '''"""The objects of the API. Generated from its OpenAPI schema by generate_types.py. Do not edit."""

# fmt: off
from typing import Any, Literal, TypedDict'''


def annotation(name: str, schema: dict[str, Any], classes: list[str]) -> str:
    """Returns the type of a schema, and adds the classes that it needs."""
    if schema.get("x-kubernetes-int-or-string"):
        return "int | float | str"
    if schema.get("enum") and None not in schema["enum"]:
        return f"Literal[{', '.join(map(json.dumps, schema['enum']))}]"
    if schema.get("type") == "array":
        return f"list[{annotation(name.removesuffix('s'), schema['items'], classes)}]"
    if "properties" in schema:
        define(name, schema, classes)
        return name
    if schema.get("type") == "object":
        return f"dict[str, {annotation(f'{name}Value', schema.get('additionalProperties', {}), classes)}]"
    return SCALARS.get(schema.get("type", ""), "Any")


def define(name: str, schema: dict[str, Any], classes: list[str]) -> None:
    properties = schema["properties"].items()
    fields = {key: annotation(name + key[0].upper() + key[1:], value, classes) for key, value in properties}
    if any(keyword.iskeyword(key) for key in fields):
        lines = [f'{name} = TypedDict("{name}", {{', *(f'    "{key}": {kind},' for key, kind in fields.items())]
        lines.append("}, total=False)")
    else:
        lines = [f"class {name}(TypedDict, total=False):", *(f"    {key}: {kind}" for key, kind in fields.items())]
    classes.append("\n".join(line if len(line) <= WIDTH else f"{line}  # noqa: E501" for line in lines))


def main() -> None:
    schemas = json.load(sys.stdin)["components"]["schemas"]
    classes = [HEADER]
    for root in ROOTS:
        define(root, schemas[f"dev.tidewater.v1.{root}"], classes)
    print("\n\n\n".join(classes))


if __name__ == "__main__":
    main()
