"""Uploads a directory as a tar archive in chunks, of which the server only gets those that it lacks.

Chunks end after files that are chosen by their names, so an edit changes only the chunk of its file.
"""

import hashlib
import os
import stat
import struct
import sys
import tarfile
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from . import git
from .display import printable
from .errors import CodeError
from .ignore import Listing
from .transport import Transport, segment

MIB = 1 << 20
MAX_BYTES = 1024 * MIB
MAX_FILES = 200_000
MAX_CHUNK = 2 * MIB
# The least size of a chunk that ends with a file. It bounds the length of an index.
MIN_CHUNK = 64 * 1024
BLOCK = 512
# The size of a tar header's fields for a name and a link's target.
NAME_BYTES = 100
# The time for one chunk, also on a slow link, in seconds.
CHUNK_TIME = 130.0
# How often missing chunks are sent. Another replica may take over, and lack some.
ROUNDS = 4
# Smaller uploads show no progress.
SHOWN_FROM = 8 * MIB


class Upload(NamedTuple):
    digest: str
    commit: str | None


def upload(transport: Transport, namespace: str, directory: Path) -> str:
    """Returns the value for `spec.code`."""
    return upload_with_commit(transport, namespace, directory).digest


def upload_with_commit(transport: Transport, namespace: str, directory: str | os.PathLike[str]) -> Upload:
    if directory == "":
        raise ValueError('code is empty: write "." for the current directory')
    try:
        archive = Archive(Path(directory).expanduser().resolve())
        sizes = [(_digest(chunk), len(chunk)) for chunk in archive.chunks()]
        index = "tidewater code 1\n" + "".join(f"{digest} {size}\n" for digest, size in sizes)
        path = f"/code/{segment(namespace)}"
        for _ in range(ROUNDS):
            answer = transport.request("POST", path, body=index.encode(), timeout=CHUNK_TIME)
            if not answer.get("missing"):
                return Upload(answer["digest"], archive.commit)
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


def _header(member: tarfile.TarInfo) -> bytes:
    """Returns the same bytes as the CLI, so that both get the same digest. `tarfile` fills unused fields otherwise."""
    name = os.fsencode(member.name)
    target = os.fsencode(member.linkname)
    header = b""
    for extension, text in ((tarfile.GNUTYPE_LONGNAME, name), (tarfile.GNUTYPE_LONGLINK, target)):
        if len(text) > NAME_BYTES:
            header += _block(extension, b"././@LongLink", b"", 0o644, len(text) + 1)
            header += text + bytes(BLOCK - len(text) % BLOCK)
    return header + _block(member.type, name, target, member.mode, member.size)


def _block(kind: bytes, name: bytes, target: bytes, mode: int, size: int) -> bytes:
    # The owner's fields stay empty, and the time is 0. The checksum counts its own field as spaces.
    before = struct.pack("100s8s16x12s12s", name, b"%07o" % mode, b"%011o" % size, b"%011o" % 0)
    after = struct.pack("c100s255s", kind, target, tarfile.GNU_MAGIC)
    return before + b"%07o\0" % sum(before + b" " * 8 + after) + after


class Archive:
    """The archive of a directory, which is never in memory. It has no times or owners."""

    def __init__(self, root: Path) -> None:
        self.root = root
        listing = Listing(root)
        if names := ", ".join(sorted({path.name for path in listing.skipped})):
            note = f"skipped environments and caches: {names} (`!NAME` in .tidewaterignore uploads one)"
            print(printable(note), file=sys.stderr)
        self.members = [self._describe(entry) for entry in listing.entries]
        has_untracked = any(root / member.name not in listing.tracked for member in self.members if not member.isdir())
        self.commit = git.commit(root, has_untracked_files=has_untracked) if listing.tracked else None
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
        yield _header(member)
        if member.size:
            with open(self.root / member.name, "rb") as file:
                for start in range(0, member.size, MIB):
                    length = min(MIB, member.size - start)
                    if len(piece := file.read(length)) < length:
                        raise CodeError(f"{file.name} has changed meanwhile: try again, or list it in .gitignore")
                    yield piece
            yield bytes(-member.size % BLOCK)
