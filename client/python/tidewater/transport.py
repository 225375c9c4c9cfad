"""Sends requests, with retries at all addresses of the coordinator."""

import json
import ssl
import time
import urllib.error
import urllib.request
import warnings
from collections.abc import Callable, Mapping
from http.client import HTTPException, HTTPResponse
from typing import Any, TypeVar
from urllib.parse import quote, urlencode, urlsplit

from .config import Context
from .errors import ConfigError, NotFound, Refused, Unreachable

T = TypeVar("T")
Query = Mapping[str, str | int | None]

ROOT = "/apis/tidewater.dev/v1"
# The time limit of one try, in seconds. It is longer than the server's own.
ONE_TRY = 15.0
TRANSIENT = (429, 502, 503, 504)
# The server fetches an issuer's new key after the first token with it.
UNKNOWN_KEY = "no known key of its issuer has signed it"


def segment(name: str) -> str:
    """Returns a name as one part of a path."""
    if name in ("", ".", ".."):
        raise ValueError(f"{name!r} is not a valid name")
    return quote(name, safe="")


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """A redirect would take the token to another server."""

    def redirect_request(self, *args: Any, **kwargs: Any) -> None:
        return None


class Transport:
    def __init__(self, context: Context, retry_for: float) -> None:
        self._context = context
        self._retry_for = retry_for
        self._current = 0
        tls = urllib.request.HTTPSHandler(context=context.tls())
        proxies = {"http": context.proxy, "https": context.proxy} if context.proxy else None
        self._proxied = urllib.request.build_opener(tls, urllib.request.ProxyHandler(proxies), _NoRedirects)
        tls = urllib.request.HTTPSHandler(context=context.tls())
        self._direct = urllib.request.build_opener(tls, urllib.request.ProxyHandler({}), _NoRedirects)

    def request(
        self, method: str, path: str, query: Query | None = None, body: Any = None, timeout: float = ONE_TRY
    ) -> Any:
        """Returns the JSON of a response. The request may be sent more than once."""

        def read(response: HTTPResponse) -> Any:
            with response:
                content = response.read()
            for warning in response.headers.get_all("Warning") or []:
                warnings.warn(warning.removeprefix("299 - ").strip('"').replace('\\"', '"'), stacklevel=2)
            return json.loads(content) if content else None

        return self._send(method, path, query, body, timeout, read)

    def open(self, path: str, query: Query, silence: float) -> HTTPResponse:
        """Returns a response as soon as it begins. Reading it fails if it is silent for too long."""
        return self._send("GET", path, query, None, silence, lambda response: response)

    def skip_server(self) -> None:
        """Lets the next request begin with another server."""
        self._current = (self._current + 1) % len(self._context.servers)

    def _send(
        self, method: str, path: str, query: Query | None, body: Any, timeout: float, read: Callable[[HTTPResponse], T]
    ) -> T:
        given = {name: value for name, value in (query or {}).items() if value is not None}
        target = f"{path}?{urlencode(given)}" if given else path
        deadline = time.monotonic() + self._retry_for
        servers = self._context.servers
        turn = self._current
        pause = 0.05
        while True:
            server = servers[turn]
            # A proxy can't reach this machine's own addresses.
            is_local = urlsplit(server).hostname in ("localhost", "127.0.0.1", "::1") and not self._context.proxy
            opener = self._direct if is_local else self._proxied
            try:
                return read(opener.open(self._prepare(method, server + target, body), timeout=timeout))
            except urllib.error.HTTPError as error:
                problem = _message(error)
                if error.code not in TRANSIENT and UNKNOWN_KEY not in problem:
                    raise (NotFound if error.code == 404 else Refused)(problem, error.code) from None
            except (OSError, HTTPException) as error:
                cause = getattr(error, "reason", error)
                if isinstance(cause, ssl.SSLCertVerificationError):
                    raise ConfigError(f"{server} is not trusted ({cause}): set TIDEWATER_CA_FILE") from None
                problem = str(cause)
            except ValueError:
                raise ConfigError(f"{server} does not respond like a coordinator: check its address") from None
            if time.monotonic() + pause > deadline:
                raise Unreachable(f"{server}: {problem}")
            turn = self._current = (turn + 1) % len(servers)
            time.sleep(pause)
            pause = min(2 * pause, 1.0)

    def _prepare(self, method: str, url: str, body: Any) -> urllib.request.Request:
        headers = {"User-Agent": "tidewater-python", "Tidewater-Conventions": "tidewater"}
        if self._context.token:
            token = self._context.token().strip()
            if not (token.isascii() and token.isprintable()) or " " in token:
                raise ConfigError("the token is not a single word: use only the last line of `tidewater token create`")
            headers["Authorization"] = f"Bearer {token}"
        if isinstance(body, bytes):
            headers["Content-Type"] = "application/octet-stream"
        elif body is not None:
            headers["Content-Type"] = "application/json"
            body = json.dumps(body).encode()
        return urllib.request.Request(url, body, headers, method=method)


def _message(error: urllib.error.HTTPError) -> str:
    try:
        with error:
            return str(json.loads(error.read())["message"])
    except (OSError, HTTPException, KeyError, TypeError, ValueError):
        return f"status {error.code}"
