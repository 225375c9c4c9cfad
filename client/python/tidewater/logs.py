"""Reads a log to its end, across lost connections. The server's cursor says where to continue."""

import base64
import codecs
import io
import json
import time
from collections.abc import Generator, Iterable, Iterator
from http.client import HTTPException, HTTPResponse
from typing import Any

from .errors import Unreachable
from .transport import Query, Transport

FRAMES = "application/x-ndjson"
# A server sends a frame every 10 seconds, so one that is silent for this many is gone.
SILENCE = 45.0
# The number of responses in a row that may break off without progress.
MAX_FAILURES = 4
FIRST_PAUSE = 0.2
LONGEST_PAUSE = 5.0
TOO_OLD = "this coordinator is older than 0.4.0, and can't resume it"


def read(transport: Transport, path: str, query: Query) -> Generator[bytes, None, bool]:
    """Yields the bytes of a log. Returns false if its server is too old to say that these were all."""
    cursor = ""
    failures = 0
    pause = FIRST_PAUSE
    while True:
        problem = "the connection was lost"
        failures += 1
        with transport.open(path, {**query, "cursor": cursor}, SILENCE) as response:
            if response.headers.get_content_type() == FRAMES:
                for frame in _frames(response):
                    cursor = frame.get("cursor", cursor)
                    problem = frame.get("error", problem)
                    if not frame or "data" in frame or "waiting" in frame:
                        failures = 0
                    if data := frame.get("data"):
                        pause = FIRST_PAUSE
                        yield base64.b64decode(data)
                    if frame.get("end"):
                        return True
            elif cursor:
                problem = TOO_OLD
            else:
                yield from _plain(response)
                return False
        if failures >= MAX_FAILURES:
            raise Unreachable(f"the log is incomplete: {problem}")
        transport.skip_server()
        time.sleep(pause)
        pause = min(2 * pause, LONGEST_PAUSE)


def _frames(response: HTTPResponse) -> Iterator[dict[str, Any]]:
    """Ends early if the connection breaks."""
    try:
        while (line := response.readline()).endswith(b"\n"):
            yield json.loads(line)
    except (OSError, HTTPException):
        return


def _plain(response: HTTPResponse) -> Iterator[bytes]:
    try:
        while chunk := response.read1():
            yield chunk
    except (OSError, HTTPException) as error:
        raise Unreachable(f"the log is incomplete: {error}; {TOO_OLD}") from error


def lines(chunks: Iterable[bytes]) -> Iterator[str]:
    """Yields lines without their newlines. Each update of a progress bar is a line."""
    decoder = io.IncrementalNewlineDecoder(codecs.getincrementaldecoder("utf-8")("replace"), translate=True)
    parts: list[str] = []
    for chunk in chunks:
        *ends, rest = decoder.decode(chunk).split("\n")
        for end in ends:
            yield "".join([*parts, end])
            parts.clear()
        parts.append(rest)
    if last := "".join(parts) + decoder.decode(b"", final=True):
        yield last.removesuffix("\n")
