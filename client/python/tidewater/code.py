"""Uploads a directory as a tar archive in chunks, of which the server only gets those that it lacks.

Chunks end after files that are chosen by their names, so an edit changes only the chunk of its file.
"""

import hashlib
import os
import stat
import sys
import tarfile
import warnings
from collections.abc import Iterator
from pathlib import Path

from .errors import CodeError
from .ignore import walk
from .transport import Transport, segment

MIB = 1 << 20
MAX_BYTES = 1024 * MIB
MAX_FILES = 200_000
MAX_CHUNK = 2 * MIB
# The least size of a chunk that ends with a file. It bounds the length of an index.
MIN_CHUNK = 64 * 1024
BLOCK = 512
# The time for one chunk, also on a slow link, in seconds.
CHUNK_TIME = 130.0
# How often missing chunks are sent. Another replica may take over, and lack some.
ROUNDS = 4
# Smaller uploads show no progress.
SHOWN_FROM = 8 * MIB


def upload(transport: Transport, namespace: str, directory: Path) -> str:
    """Returns the value for `spec.code`."""
    try:
        archive = Archive(directory.expanduser().resolve())
        sizes = [(_digest(chunk), len(chunk)) for chunk in archive.chunks()]
        index = "tidewater code 1\n" + "".join(f"{digest} {size}\n" for digest, size in sizes)
        path = f"/code/{segment(namespace)}"
        for _ in range(ROUNDS):
            answer = transport.request("POST", path, body=index.encode(), timeout=CHUNK_TIME)
            if not answer.get("missing"):
                return str(answer["digest"])
            known = dict(sizes)
            _send(transport, path, archive, {digest: known[digest] for digest in answer["missing"]})
    except OSError as error:
        raise CodeError(f"{directory} can't be read: {error}") from error
    raise CodeError("the server keeps losing parts of the code: check the coordinators' logs")


def _send(transport: Transport, path: str, archive: "Archive", missing: dict[str, int]) -> None:
    total = sum(missing.values())
    sent = 0
    for chunk in archive.chunks():
        digest = _digest(chunk)
        if missing.pop(digest, None):
            transport.request("PUT", f"{path}/{digest}", body=chunk, timeout=CHUNK_TIME)
            sent += len(chunk)
            # Once for each tenth, because this may be a log.
            if total >= SHOWN_FROM and 10 * sent // total > 10 * (sent - len(chunk)) // total:
                print(f"uploading code: {sent // MIB} of {total // MIB} MiB", file=sys.stderr)
    if missing:
        raise CodeError(f"a file in {archive.root} has changed meanwhile: try again, or list it in .gitignore")


def _digest(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


class Archive:
    """The archive of a directory, which is never in memory. It has no times or owners."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.members = [self._describe(entry) for entry in walk(root)]
        size = sum(BLOCK + member.size + -member.size % BLOCK for member in self.members)
        if size + 2 * BLOCK > MAX_BYTES or len(self.members) > MAX_FILES:
            largest = sorted(self.members, key=lambda member: -member.size)[:5]
            names = ", ".join(f"{member.name!r} ({-(-member.size // MIB)} MiB)" for member in largest)
            raise CodeError(
                f"{root} has {-(-size // MIB)} MiB in {len(self.members)} files, and code may have "
                f"{MAX_BYTES // MIB} MiB in {MAX_FILES}: list what the job does not need in .gitignore or "
                f".tidewaterignore. The largest are {names}"
            )

    def _describe(self, entry: os.DirEntry[str]) -> tarfile.TarInfo:
        status = entry.stat(follow_symlinks=False)
        member = tarfile.TarInfo(Path(entry.path).relative_to(self.root).as_posix())
        member.mode = 0o755 if status.st_mode & stat.S_IXUSR else 0o644
        if entry.is_symlink():
            member.type = tarfile.SYMTYPE
            member.linkname = os.readlink(entry.path)
            if os.path.isabs(member.linkname) or not Path(os.path.realpath(entry.path)).is_relative_to(self.root):
                warnings.warn(
                    f"the link {member.name!r} leads out of the code: its target is not uploaded", stacklevel=1
                )
        elif entry.is_dir():
            member.type = tarfile.DIRTYPE
        else:
            member.size = status.st_size
        return member

    def chunks(self) -> Iterator[bytes]:
        pending = bytearray()
        for member in self.members:
            is_large = member.size > MIB
            if is_large and pending:
                yield bytes(pending)
                pending.clear()
            for piece in self._pieces(member):
                pending += piece
                while len(pending) >= MAX_CHUNK:
                    yield bytes(pending[:MAX_CHUNK])
                    del pending[:MAX_CHUNK]
            # One name in 32.
            is_boundary = hashlib.sha256(os.fsencode(member.name)).digest()[0] < 8
            if pending and (is_large or (is_boundary and len(pending) >= MIN_CHUNK)):
                yield bytes(pending)
                pending.clear()
        pending += bytes(2 * BLOCK)
        yield from (bytes(pending[start : start + MAX_CHUNK]) for start in range(0, len(pending), MAX_CHUNK))

    def _pieces(self, member: tarfile.TarInfo) -> Iterator[bytes]:
        yield member.tobuf(tarfile.GNU_FORMAT, "utf-8", "surrogateescape")
        if member.size:
            with open(self.root / member.name, "rb") as file:
                for start in range(0, member.size, MIB):
                    length = min(MIB, member.size - start)
                    if len(piece := file.read(length)) < length:
                        raise CodeError(f"{file.name} has changed meanwhile: try again, or list it in .gitignore")
                    yield piece
            yield bytes(-member.size % BLOCK)
