"""Asks git which files of a directory it tracks, and at which commit."""

import os
import subprocess
import warnings
from pathlib import Path

# Within a hook of git, these describe the hook's repository.
HOOK_VARIABLES = ("GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE")


def _git(directory: Path, *arguments: str) -> bytes:
    command = ["git", "--no-optional-locks", "-c", "core.fsmonitor=false", *arguments]
    variables = {name: value for name, value in os.environ.items() if name not in HOOK_VARIABLES}
    result = subprocess.run(command, cwd=directory, env=variables, capture_output=True, check=False)
    if result.returncode:
        raise OSError(result.stderr.decode(errors="replace").partition("\n")[0])
    return result.stdout


def is_in_repository(directory: Path) -> bool:
    return any((folder / ".git").exists() for folder in (directory, *directory.parents))


def tracked(directory: Path) -> set[Path]:
    """Returns the absolute paths of the tracked files, and of the directories above them."""
    if not is_in_repository(directory):
        return set()
    try:
        names = _git(directory, "ls-files", "-z", "--recurse-submodules")
    except OSError as error:
        problem = f"git can't list the tracked files, so all that .gitignore matches are left out: {error}"
        warnings.warn(problem, stacklevel=1)
        return set()
    files = {directory / os.fsdecode(name) for name in names.split(b"\0") if name}
    return files.union(*(file.parents for file in files))


def commit(directory: Path, *, has_untracked_files: bool) -> str | None:
    """Returns the current commit, followed by `-dirty` if the directory differs from it."""
    try:
        head = _git(directory, "rev-parse", "--verify", "HEAD").decode().strip()
        changes = _git(directory, "status", "--porcelain", "--untracked-files=no", "--", ".")
    except OSError:
        return None
    return f"{head}-dirty" if has_untracked_files or changes else head
