"""k9s on a pseudo-terminal."""

import os
import pty
import re
import select
import subprocess
import termios
from pathlib import Path

from lifecycle import HELD, running
from server import LABEL, apply, job, options, run_cases, until

ESCAPES = re.compile(r"\x1b(\[[0-9;?<>= ]*[A-Za-z]|[()][A-Z0-9]|\][^\x07\x1b]*(\x07|\x1b\\)|[=>])")


class Terminal:
    def __init__(self):
        self.ours, self.theirs = pty.openpty()
        self.width = 200
        self.output = b""
        self.resize()

    def resize(self):
        self.width ^= 1
        command = ["stty", "rows", "50", "cols", str(self.width)]
        subprocess.run(command, stdin=self.theirs, check=True)

    def until_shown(self, pattern):
        def is_shown():
            while select.select([self.ours], [], [], 0.2)[0]:
                self.output += os.read(self.ours, 65536)
            found = re.search(pattern, self.text())
            # k9s draws only the cells that have changed, but all of them after a new size.
            self.resize()
            return found

        try:
            until(f"{pattern!r} on the screen", is_shown)
        except AssertionError as error:
            raise AssertionError(self.text()[-10_000:]) from error

    def text(self):
        return ESCAPES.sub("", self.output.decode(errors="replace"))

    def press(self, key):
        termios.tcflush(self.ours, termios.TCIFLUSH)
        self.output = b""
        os.write(self.ours, key.encode())


def lists_pods_and_shows_whole_log_lines(name):
    # Otherwise it asks GitHub for its latest release.
    (Path.home() / "config.yaml").write_text("k9s: {skipLatestRevCheck: true}")
    variables = os.environ | {"TERM": "xterm", "K9S_CONFIG_DIR": str(Path.home()), "K9S_LOGS_DIR": str(Path.home())}
    apply(job(name, HELD))
    pod = until("the job's start", lambda: running(name, options.kubeconfig))[0]["metadata"]["name"]
    terminal = Terminal()
    words = ["k9s", "--kubeconfig", options.kubeconfig, "--splashless", "--headless", "--readonly", "-n", "default"]
    words += ["--command", f"pods {LABEL}={name}"]
    streams = dict.fromkeys(["stdin", "stdout", "stderr"], terminal.theirs)
    k9s = subprocess.Popen(["setsid", "--ctty", *words], env=variables, **streams)
    try:
        terminal.until_shown(rf"{pod}\W+1/1\s+Running")
        terminal.press("l")
        terminal.until_shown("begun 42")
    finally:
        k9s.kill()
        k9s.wait()


run_cases({"lists_pods_and_shows_whole_log_lines": lists_pods_and_shows_whole_log_lines})
