"""Keeps the modification times of a checkout consistent with a build that several checkouts share.

Cargo compiles what is newer than the last build. A record has the content and the time of each file and folder, as
that build saw them. Run in the checkout's root, with `ACTION RECORD`:

- `adopt`: another checkout has built last. Unchanged files get the recorded times, so that they are not compiled.
- `before`: a build begins. Changed files get a time after the last build, and the record is renewed.
- `after`: the build has ended. Files that changed meanwhile leave the record, because it may have seen either content.
"""

import hashlib
import json
import os
import sys
import time
from pathlib import Path
from typing import NamedTuple

SKIPPED = {".git", "target", "node_modules", "__pycache__"}


class Source(NamedTuple):
    digest: str
    time_ns: int


def is_skipped(folder: Path, build: Path) -> bool:
    return folder.name in SKIPPED or folder.name.startswith(".venv") or folder.resolve() == build


def scan(build: Path) -> dict[str, Source]:
    """Describes each readable file, and each folder by its entries: build scripts also watch folders."""
    found = {}
    for folder, folders, files in os.walk("."):
        folders[:] = [name for name in folders if not is_skipped(Path(folder, name), build)]
        entries = os.fsencode("/".join(sorted(folders + files)))
        for path in [Path(folder), *(Path(folder, name) for name in files)]:
            try:
                time_ns = path.stat().st_mtime_ns
                content = path.read_bytes() if path.is_file() else entries
            except OSError:
                continue
            found[str(path)] = Source(hashlib.sha256(content).hexdigest(), time_ns)
    return found


def set_times(sources: dict[str, Source], recorded: dict[str, Source], built_ns: int, is_adopted: bool) -> None:
    for path, source in sources.items():
        earlier = recorded.get(path)
        if earlier is None or earlier.digest != source.digest:
            # A build of another checkout may have been killed after this edit, and before it renewed the record.
            is_new_enough = source.time_ns > built_ns and not is_adopted
            wanted = source.time_ns if is_new_enough else time.time_ns()
        else:
            # In the same checkout, a newer time may belong to a change that a running build has seen.
            wanted = earlier.time_ns if is_adopted else max(earlier.time_ns, source.time_ns)
        if wanted == source.time_ns:
            continue
        try:
            os.utime(path, ns=(wanted, wanted))
        except PermissionError:
            # A file of another user keeps its time. That is safe only if it is too new.
            if wanted > source.time_ns and path.endswith(".rs"):
                sys.exit(f"{path} belongs to another user, so its time can't be set: change its owner")
        else:
            sources[path] = source._replace(time_ns=wanted)


def read(record: Path) -> dict[str, Source]:
    """Returns nothing for a missing or damaged record, so that everything is compiled."""
    try:
        return {path: Source(*row) for path, row in json.loads(record.read_text()).items()}
    except (FileNotFoundError, ValueError):
        return {}


def main(action: str, record: Path) -> None:
    recorded = read(record)
    sources = scan(record.parent.resolve())
    if action == "after":
        sources = {path: source for path, source in sources.items() if recorded.get(path) == source}
    else:
        set_times(sources, recorded, record.stat().st_mtime_ns if recorded else time.time_ns(), action == "adopt")
    unfinished = record.with_suffix(f".{os.getpid()}")
    unfinished.write_text(json.dumps(sources))
    unfinished.replace(record)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
