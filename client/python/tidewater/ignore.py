"""Lists the files of a directory that are uploaded, by the rules of `.gitignore`."""

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from .git import is_in_repository, tracked

# Never uploaded, at any depth: the history is large, and the other has secrets.
LEFT_OUT = (".git", ".env")
# The names of directories that tools generate.
CACHES = {"__pycache__", ".ipynb_checkpoints", ".mypy_cache", ".nox", ".pytest_cache", ".ruff_cache", ".tox"}
CACHES |= {"node_modules"}
# The entries by which a virtual environment or a conda environment is known, whatever its name.
ENVIRONMENT_MARKS = ("pyvenv.cfg", "conda-meta")
TOKEN = re.compile(r"\\.|\{[^{}]*\}|(?<![^/])\*\*+(?:/|$)|\[[!^]?\]?(?:\[:\w+:\]|[^\]])*\]|\*+|.", re.DOTALL)

CLASSES = {"alnum": "0-9A-Za-z", "alpha": "A-Za-z", "blank": r" \t", "digit": "0-9", "lower": "a-z", "space": r"\s"}
CLASSES |= {"cntrl": r"\x00-\x1f", "graph": "!-~", "print": " -~", "punct": r"!-/:-@\x5b-`{-~"}
CLASSES |= {"upper": "A-Z", "xdigit": "0-9A-Fa-f"}


@dataclass(frozen=True)
class Rule:
    """A pattern for the paths below the directory of its file."""

    prefix: str
    pattern: re.Pattern[str]
    is_negated: bool
    is_for_directories: bool

    def matches(self, path: str, is_directory: bool) -> bool:
        return (is_directory or not self.is_for_directories) and bool(self.pattern.fullmatch(path, len(self.prefix)))


def _translate(token: str) -> str:
    if len(token) == 2 and token[0] == "\\":
        return re.escape(token[1])
    if token.startswith("{") and len(token) > 1:
        # Git has no alternatives, but the CLI does, and both clients must upload the same files.
        alternatives = ("".join(map(_translate, TOKEN.findall(text))) for text in token[1:-1].split(",") if text)
        return f"(?:{'|'.join(alternatives)})"
    if token.startswith("**") and token.endswith("/"):
        return "(?:.*/)?"
    if token.startswith("*"):
        return "[^/]*"
    if token.startswith("[") and len(token) > 2:
        members = re.sub(r"\[:(\w+):\]", lambda name: CLASSES.get(name[1], ""), token[1:-1])
        members = re.sub(r"^!", "^", members).replace("[", r"\[")
        return f"(?!/)[{members}]"
    # To git, a pattern with an open bracket matches nothing.
    return {"?": "[^/]", "[": "(?!)"}.get(token, re.escape(token))


def _as_bytes(path: Path) -> str:
    """Returns a text with one character for each byte, which is how git compares."""
    return os.fsencode(path.as_posix()).decode("latin-1")


def _rules(file: Path, folder: Path) -> list[Rule]:
    if not file.is_file():
        return []
    rules = []
    for line in file.read_text(encoding="latin-1").removeprefix("\xef\xbb\xbf").split("\n"):
        text = re.sub(r"(?<!\\) +$", "", line)
        body = text.removeprefix("!").removesuffix("/")
        if not body or text.startswith("#"):
            continue
        pattern = "".join(map(_translate, TOKEN.findall(body.removeprefix("/"))))
        if body.endswith("/**"):
            pattern = pattern.removesuffix("[^/]*") + ".+"
        elif "/" not in body:
            pattern = "(?:.*/)?" + pattern
        try:
            compiled = re.compile(pattern, re.DOTALL)
        except re.error:
            # Git skips a pattern that it can't read, too.
            continue
        rules.append(Rule(_as_bytes(folder).rstrip("/") + "/", compiled, text.startswith("!"), text.endswith("/")))
    return rules


class Listing:
    """The entries of a resolved directory in a fixed order, each directory before its content."""

    def __init__(self, root: Path) -> None:
        self.tracked = tracked(root)
        # A clone that is no submodule has its own list.
        self._tracked_by_clones: set[Path] = set()
        # The environments and caches whose untracked files are left out.
        self.skipped: list[Path] = []
        self._top_rules = _rules(root / ".tidewaterignore", root)
        git: list[Rule] = []
        own: list[Rule] = []
        if is_in_repository(root):
            for folder in reversed(root.parents):
                git, own = _enter(folder, git, own)
        self.entries = list(self._walk(root, git, own, is_ignored=False))

    def _walk(self, folder: Path, git: list[Rule], own: list[Rule], *, is_ignored: bool) -> Iterator[os.DirEntry[str]]:
        """Yields only the tracked entries of a folder that `is_ignored`."""
        git, own = _enter(folder, git, own)
        for entry in sorted(os.scandir(folder), key=lambda entry: os.fsencode(entry.name)):
            path = Path(entry.path)
            is_directory = entry.is_dir(follow_symlinks=False)
            if entry.name in LEFT_OUT or _ignores(own, entry):
                continue
            must_be_tracked = is_ignored or bool(_ignores(git + own, entry))
            if is_directory and not must_be_tracked and self._skips(entry):
                self.skipped.append(path)
                must_be_tracked = True
            if must_be_tracked and path not in self.tracked and path not in self._tracked_by_clones:
                continue
            if is_directory and path not in self.tracked and (path / ".git").exists():
                self._tracked_by_clones |= tracked(path)
            if is_directory or entry.is_symlink() or entry.is_file():
                yield entry
            if is_directory:
                yield from self._walk(path, git, own, is_ignored=must_be_tracked)

    def _skips(self, directory: os.DirEntry[str]) -> bool:
        is_environment = any(Path(directory.path, mark).exists() for mark in ENVIRONMENT_MARKS)
        return (directory.name in CACHES or is_environment) and _ignores(self._top_rules, directory) is None


def walk(root: Path) -> Iterator[os.DirEntry[str]]:
    """Yields the entries of a `Listing`."""
    return iter(Listing(root).entries)


def _ignores(rules: list[Rule], entry: os.DirEntry[str]) -> bool | None:
    """Returns the verdict of the last rule that matches, or None without one."""
    path = _as_bytes(Path(entry.path))
    is_directory = entry.is_dir(follow_symlinks=False)
    return next((not rule.is_negated for rule in reversed(rules) if rule.matches(path, is_directory)), None)


def _git_directory(folder: Path) -> Path:
    """In a worktree or a submodule, `.git` is a file that names it."""
    directory = folder / ".git"
    if directory.is_file():
        directory = folder / directory.read_text().removeprefix("gitdir:").strip()
    common = directory / "commondir"
    return directory / common.read_text().strip() if common.is_file() else directory


def _enter(folder: Path, git: list[Rule], own: list[Rule]) -> tuple[list[Rule], list[Rule]]:
    if (folder / ".git").exists():
        # The rules of an outer repository end here.
        git = _rules(_git_directory(folder) / "info/exclude", folder)
    return git + _rules(folder / ".gitignore", folder), own + _rules(folder / ".tidewaterignore", folder)
