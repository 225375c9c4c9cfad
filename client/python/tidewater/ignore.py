"""Lists the files of a directory that are uploaded, by the rules of `.gitignore`."""

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

# Never uploaded, at any depth: the history is large, and the other has secrets.
LEFT_OUT = (".git", ".env")
TOKEN = re.compile(r"\\.|(?<![^/])\*\*+(?:/|$)|\[[!^]?\]?(?:\[:\w+:\]|[^\]])*\]|\*+|.", re.DOTALL)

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


def walk(root: Path) -> Iterator[os.DirEntry[str]]:
    """Yields the entries of a resolved directory in a fixed order, each directory before its content."""
    git: list[Rule] = []
    own: list[Rule] = []
    if any((folder / ".git").exists() for folder in (root, *root.parents)):
        for folder in reversed(root.parents):
            git, own = _enter(folder, git, own)
    return _walk(root, git, own)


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


def _walk(folder: Path, git: list[Rule], own: list[Rule]) -> Iterator[os.DirEntry[str]]:
    git, own = _enter(folder, git, own)
    by_precedence = (git + own)[::-1]
    for entry in sorted(os.scandir(folder), key=lambda entry: os.fsencode(entry.name)):
        is_directory = entry.is_dir(follow_symlinks=False)
        path = _as_bytes(Path(entry.path))
        rule = next((rule for rule in by_precedence if rule.matches(path, is_directory)), None)
        if entry.name in LEFT_OUT or (rule and not rule.is_negated):
            continue
        if is_directory or entry.is_symlink() or entry.is_file():
            yield entry
        if is_directory:
            yield from _walk(Path(entry.path), git, own)
