"""Follows pages of the manual as a reader would, and checks that the output is as they show it.

    follow.py PAGE...

`tidewater` must be on PATH, and `python3` must have Tidewater's package if a page has Python code. Each page gets a
copy of `examples` and its own `tidewater dev`.

| Block | Treatment |
|---|---|
| `console` | Lines that begin with `$` run in one shell. The other lines must appear in their output, in that order |
| `python` | Runs if it is a whole program. A `text` block after it is its output |
| `yaml` | In the README and the tutorial, it must be part of a file in `examples` |
| `sh` | Doesn't run. In the README and the tutorial, it may only set up or install Tidewater |
"""

import os
import re
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
from dataclasses import dataclass
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
FIRST_PAGES = [REPOSITORY / "README.md", REPOSITORY / "docs/tutorial.md"]
SETUP = ("./demo", "tests/run", "cargo ", "tidewater install ", "tidewater join ")
TIMEOUT_S = 150
POLL_INTERVAL_S = 0.25
# A reader is slower than this script. So a query is repeated until the federation has caught up.
QUERY = re.compile(r"tidewater (capacity|clusters|describe|forecast|get|logs|pools|tasks|usage|whatif|why)\b")
# Dates, durations, ports and the steps of the tutorial's training loop differ from run to run.
VARIABLE = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z|\b(?:\d+m )?\d+(?:\.\d)?[ms]\b|(?<=127\.0\.0\.1:)\d+|(?<=at step )\d+")
# Tests run side by side, so they can't all use the default port.
WRAPPER = '#!/bin/sh\n[ "$1" != dev ] || set -- "$@" --port 0\nexec "{program}" "$@"\n'


class Mismatch(Exception):
    pass


@dataclass
class Step:
    command: str
    expected: list[str]


def blocks(text):
    fenced = re.finditer(r"^( *)```(\w*)\n(.*?)^\1```$", text, re.MULTILINE | re.DOTALL)
    return [(found[2], textwrap.dedent(found[3])) for found in fenced]


def steps(page):
    found = []
    follows_program = False
    for language, body in blocks(page.read_text()):
        is_program = language == "python" and body.startswith("import tidewater")
        if language == "console":
            for part in re.split(r"^\$ ", body, flags=re.MULTILINE)[1:]:
                command, *expected = part.splitlines()
                found.append(Step(command, expected))
        elif is_program:
            found.append(Step(f"python3 - <<'END'\n{body}END", []))
        elif language == "text" and follows_program:
            found[-1].expected = body.splitlines()
        elif page in FIRST_PAGES:
            check_block_that_does_not_run(language, body)
        follows_program = is_program
    return found


def check_block_that_does_not_run(language, body):
    if language == "sh" and all(line.startswith(SETUP) for line in body.splitlines()):
        return
    if language == "yaml" and any(body in file.read_text() for file in (REPOSITORY / "examples").rglob("*.yaml")):
        return
    raise Mismatch(f"this block is not tested:\n{body}")


def normalised(line):
    return VARIABLE.sub("#", " ".join(line.split()))


def missing_line(expected, output):
    """Returns the first expected line that the output lacks. In a line, `…` matches any text."""
    remaining = iter(map(normalised, output.splitlines()))
    for line in filter(str.strip, expected):
        pattern = ".*".join(map(re.escape, normalised(line).split("…")))
        if not any(re.fullmatch(pattern, actual) for actual in remaining):
            return line
    return None


class Shell:
    """One bash for all commands of a page, because they use its directory and its background jobs."""

    def __init__(self, folder):
        self.folder = folder
        self.count = 0
        shutil.copytree(REPOSITORY / "examples", folder / "checkout/examples")
        wrapper = folder / "bin/tidewater"
        wrapper.parent.mkdir()
        wrapper.write_text(WRAPPER.format(program=shutil.which("tidewater")))
        wrapper.chmod(0o755)
        unwanted = ("TIDEWATER_SERVER", "TIDEWATER_KUBECONFIG", "TIDEWATER_FEDERATION")
        environment = {name: value for name, value in os.environ.items() if name not in unwanted}
        environment["PATH"] = f"{wrapper.parent}:{environment['PATH']}"
        environment["XDG_DATA_HOME"] = str(folder / "data")
        environment["XDG_CONFIG_HOME"] = str(folder / "config")
        # `tidewater dev` would add this machine's own GPUs to the fleet, so it gets a library that it can't load.
        for name in ("libnvidia-ml.so", "libnvidia-ml.so.1"):
            (wrapper.parent / name).touch()
        environment["LD_LIBRARY_PATH"] = ":".join(
            filter(None, [str(wrapper.parent), os.environ.get("LD_LIBRARY_PATH")])
        )
        pipe = subprocess.PIPE
        self.bash = subprocess.Popen(
            ["bash"],
            stdin=pipe,
            stdout=pipe,
            text=True,
            cwd=folder / "checkout",
            env=environment,
            start_new_session=True,
        )

    def run(self, command):
        """Returns the exit code, and the file to which the command writes."""
        self.count += 1
        output = self.folder / f"output-{self.count}"
        self.bash.stdin.write(f"{{ {command}\n}} >'{output}' 2>&1 </dev/null; echo $?\n")
        self.bash.stdin.flush()
        if not select.select([self.bash.stdout], [], [], TIMEOUT_S)[0]:
            os.killpg(self.bash.pid, signal.SIGTERM)
            raise Mismatch(f"`{command}` did not end\nIts output:\n{output.read_text()}")
        return int(self.bash.stdout.readline()), output

    def follow(self, step):
        deadline = time.monotonic() + TIMEOUT_S
        is_query = QUERY.match(step.command)
        code, output = self.run(step.command)
        while (missing := missing_line(step.expected, output.read_text())) or code != 0:
            if time.monotonic() > deadline or not (is_query or step.command.endswith("&")):
                problem = f"lacks the line\n{missing}" if missing else f"ended with {code}"
                raise Mismatch(f"`{step.command}` {problem}\nIts output:\n{output.read_text()}")
            time.sleep(POLL_INTERVAL_S)
            if is_query:
                code, output = self.run(step.command)

    def close(self):
        self.bash.communicate("kill $(jobs -p) 2>/dev/null; wait\n", timeout=TIMEOUT_S)


def follow(page):
    page_steps = steps(page)
    if not page_steps:
        raise Mismatch("it has nothing to run")
    if not any(step.command.startswith("tidewater dev") for step in page_steps):
        page_steps.insert(0, Step("tidewater dev &", ["ready: …"]))
    with tempfile.TemporaryDirectory() as folder:
        shell = Shell(Path(folder))
        try:
            for step in page_steps:
                shell.follow(step)
        finally:
            shell.close()
    return len(page_steps)


def main():
    failed = False
    for name in sys.argv[1:]:
        try:
            print(f"{name}: {follow(Path(name).resolve())} commands work as shown", flush=True)
        except Mismatch as mismatch:
            print(f"{name}: {mismatch}", file=sys.stderr, flush=True)
            failed = True
    sys.exit(failed)


if __name__ == "__main__":
    main()
