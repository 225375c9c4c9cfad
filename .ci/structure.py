"""The checks of `.ci/structure`."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

# The product files whose code or messages name Ray or Spark, although their paths don't. Only ever lower it.
MAX_FILES_WITH_KINDS = 50
KIND_NAME = re.compile(r"(?<![a-zA-Z])(ray|spark|kuberay)(?![a-z])|(Ray|Spark)(?![a-z])|(?<![A-Z])(RAY|SPARK)(?![A-Z])")
TEST_PATH = re.compile(r"(^|/)(tests|bench|examples)/|tests\.rs$")
RUNTIME = Path("agent/kubernetes/src/runtime")


def product_code() -> dict[Path, str]:
    """Returns each Rust file of the product, without its tests and its lines of comments."""
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.rs"]
    code = {}
    for name in subprocess.check_output(command, text=True).splitlines():
        path = Path(name)
        if path.exists() and not TEST_PATH.search(name):
            before_tests = path.read_text().split("\nmod tests {")[0]
            code[path] = re.sub(r"(?m)^\s*//.*", "", before_tests)
    return code


def check_kind_names(code: dict[Path, str]) -> Iterator[str]:
    files = [str(path) for path, text in code.items() if KIND_NAME.search(text) and not KIND_NAME.search(str(path))]
    if len(files) > MAX_FILES_WITH_KINDS:
        yield from files
        yield f"These {len(files)} files name Ray or Spark, but only {MAX_FILES_WITH_KINDS} may: use a hook."
    elif len(files) < MAX_FILES_WITH_KINDS:
        yield f"Only {len(files)} files name Ray or Spark now: lower MAX_FILES_WITH_KINDS in .ci/structure.py."


def imported_paths(module: list[str], text: str) -> Iterator[str]:
    """Yields the paths within the runtime that a module names."""
    for start, rest, group in re.findall(r"(crate::runtime::|(?:super::)+)([\w:]*)(?:\{([^}]*)\})?", text):
        base = [] if start.startswith("crate") else module[: -start.count("super")]
        for name in group.split(","):
            yield "::".join([*base, rest + name.strip()])


def check_imports(code: dict[Path, str]) -> Iterator[str]:
    layers = re.findall(r"(?m)^//! \| `([\w:]+)` \|", (RUNTIME / "mod.rs").read_text())

    def layer_of(path: str) -> str:
        return max((layer for layer in layers if f"{path}::".startswith(f"{layer}::")), key=len, default="")

    for path, text in code.items():
        if not path.is_relative_to(RUNTIME) or path == RUNTIME / "mod.rs":
            continue
        module = [part for part in path.relative_to(RUNTIME).with_suffix("").parts if part != "mod"]
        own = layer_of("::".join(module))
        if not own:
            yield f"{path}: add its module to the table in {RUNTIME}/mod.rs."
            continue
        for imported in imported_paths(module, text):
            if layer_of(imported) in layers[: layers.index(own)]:
                yield f"{path} imports {imported}, which is above it in the table in {RUNTIME}/mod.rs: move that down."


if __name__ == "__main__":
    product = product_code()
    problems = [*check_kind_names(product), *check_imports(product)]
    sys.exit("\n".join(problems) or 0)
