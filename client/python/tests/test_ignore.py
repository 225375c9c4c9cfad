"""Compares the selection of files with that of git itself."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from tidewater.ignore import walk

PATHS = [
    "a.log",
    "b1.py",
    "#x",
    "sp ace",
    "data/a.log",
    "data/raw/b2.py",
    "src/data/c.py",
    "src/a.log",
    "src/x/y/z.key",
]
PATHS += ["a[", "é.c"]
PATTERNS = [
    "*.log",
    "/*.log",
    "data/",
    "/data",
    "src/data",
    "**/raw",
    "src/**",
    "src/**/*.key",
    "b[0-1].py",
    "b[!1].py",
    "?.log\n!src/a.log",
    "*\n!*/\n!*.py",
    "data/*\n!data/raw/",
    "data/\n!data/a.log",
    "\\#x\n# a.log",
    "sp ace  ",
    "a.log/",
    "a.log\r\nb1.py\r\n",
    "a[",
    "b[[:digit:]].py",
    "?.c",
    "é.*",
]


def files(folder):
    found = (Path(entry.path) for entry in walk(folder) if entry.is_file())
    return sorted(path.relative_to(folder).as_posix() for path in found)


class IgnoreTest(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.root = Path(folder.name).resolve()
        for path in PATHS:
            (self.root / path).parent.mkdir(parents=True, exist_ok=True)
            (self.root / path).touch()
        subprocess.run(["git", "init", "--quiet", self.root], check=True)

    def test_files_are_those_that_git_would_add(self):
        command = ["git", "-c", f"core.excludesFile={os.devnull}", "ls-files", "-z", "--others", "--exclude-standard"]
        for pattern in PATTERNS:
            (self.root / ".gitignore").write_bytes(pattern.encode())
            with self.subTest(pattern):
                listed = subprocess.check_output(command, cwd=self.root, text=True)
                self.assertEqual(files(self.root), sorted(listed.split("\0")[:-1]))

    def test_own_rules_win_over_those_of_the_repository(self):
        (self.root / ".gitignore").write_text("*.key\ndata/\n")
        (self.root / "src/.tidewaterignore").write_text("!data/\n*.log\n.*ignore\n")
        self.assertEqual(files(self.root / "src"), ["data/c.py"])
