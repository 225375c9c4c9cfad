"""Finds the server and the user's credentials, by the rules of the `tidewater` command."""

import base64
import hashlib
import json
import math
import os
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped,unused-ignore]

from .errors import ConfigError

PathLike = str | os.PathLike[str]
# How long before its expiry a token is replaced, in seconds.
RENEW_BEFORE = 30


@dataclass(frozen=True, repr=False)
class Context:
    """Servers with credentials. Certificates are PEM."""

    servers: tuple[str, ...] = ()
    ca: str | None = None
    identity: str | None = None
    token: Callable[[], str] | None = None
    proxy: str | None = None

    def tls(self) -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(cadata=self.ca)
            # Python 3.13 requires extensions that many private CAs lack, and that the command does not need.
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            if self.identity:
                # The module only reads keys from files. Only its owner can read this one.
                with tempfile.NamedTemporaryFile("w") as file:
                    print(self.identity, file=file, flush=True)
                    context.load_cert_chain(file.name)
        except (ssl.SSLError, ValueError) as error:
            raise ConfigError(f"the CA or the client certificate is invalid: {error}") from error
        return context


def resolve(server: str | None, token: str | None, ca_file: PathLike | None, kubeconfig: PathLike | None) -> Context:
    server = server or os.environ.get("TIDEWATER_SERVER")
    ca_file = ca_file or os.environ.get("TIDEWATER_CA_FILE")
    context = _find_server(server, kubeconfig or os.environ.get("TIDEWATER_KUBECONFIG"), bool(ca_file))
    if ca_file:
        context = replace(context, ca=_read(Path(ca_file)))
    source = _given_token(token) or _login(context.servers[0])
    return replace(context, token=source, identity=None) if source else context


def _find_server(server: str | None, kubeconfig: PathLike | None, has_other_ca: bool) -> Context:
    path = Path(kubeconfig or _folder("XDG_DATA_HOME", ".local/share") / "tidewater/dev/kubeconfig")
    if not server:
        if not kubeconfig and not path.exists():
            raise ConfigError("no server is configured: start one with `tidewater dev`, or set TIDEWATER_SERVER")
        return _read_kubeconfig(path)
    servers = _urls(server)
    try:
        context = _read_kubeconfig(path)
    except ConfigError:
        return Context(servers)
    # Its credentials only go to its own servers, and to other replicas for which its CA vouches.
    others = [url for url in servers if url not in context.servers]
    vouches = context.ca and not has_other_ca and all(url.startswith("https://") for url in others)
    is_for_them = len(others) < len(servers) and (not others or vouches)
    return replace(context, servers=servers) if is_for_them else Context(servers)


def _urls(text: str) -> tuple[str, ...]:
    urls = tuple(url.strip().rstrip("/") for url in text.split(","))
    if not all(url.startswith(("http://", "https://")) for url in urls):
        raise ConfigError(f"the server {text!r} is no URL: write https://HOST:PORT")
    return urls


def _folder(variable: str, default: str) -> Path:
    return Path(os.environ.get(variable) or Path.home() / default)


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8")
    except (OSError, UnicodeError) as error:
        raise ConfigError(f"can't read {path}: {error}") from error


def _read_kubeconfig(path: Path) -> Context:
    def pem(entry: dict[str, Any], field: str) -> str | None:
        if data := entry.get(f"{field}-data"):
            return base64.b64decode(data).decode()
        return _read(path.parent / entry[field]) if entry.get(field) else None

    def named(kind: str, name: str | None) -> Any:
        return next((entry[kind] for entry in config.get(f"{kind}s") or [] if entry["name"] == name), None)

    try:
        config = yaml.safe_load(_read(path))
        if current := config.get("current-context"):
            context = named("context", current)
        else:
            (only,) = config["clusters"]
            context = {"cluster": only["name"]}
        cluster = named("cluster", context["cluster"])
        user = named("user", context.get("user")) or {}
        certificate = pem(user, "client-certificate")
        return Context(
            servers=_urls(cluster["server"]),
            ca=pem(cluster, "certificate-authority"),
            identity=certificate and f"{certificate}\n{pem(user, 'client-key')}",
            token=_token_of(user, path.parent),
            proxy=cluster.get("proxy-url") or None,
        )
    except (yaml.YAMLError, AttributeError, KeyError, TypeError, ValueError):
        # The cause may quote a key.
        raise ConfigError(f"{path} is not a kubeconfig with a valid current context") from None


def _token_of(user: dict[str, Any], folder: Path) -> Callable[[], str] | None:
    if user.get("token"):
        return lambda: str(user["token"])
    if user.get("tokenFile"):
        return lambda: _read(folder / user["tokenFile"])
    if not (plugin := user.get("exec")):
        return None
    command = [plugin["command"], *(plugin.get("args") or [])]
    if Path(command[0]).name == "tidewater" and "credential" in command:
        # It would only look for a login, which has precedence anyway.
        return None
    if os.sep in command[0]:
        command[0] = str(folder / command[0])
    variables = {variable["name"]: variable["value"] for variable in plugin.get("env") or []}
    return _Plugin(command, variables, plugin.get("apiVersion"))


def _given_token(token: str | None) -> Callable[[], str] | None:
    if fixed := (token or os.environ.get("TIDEWATER_TOKEN", "")).strip():
        return lambda: fixed
    if file := os.environ.get("TIDEWATER_API_TOKEN_FILE"):
        return lambda: _read(Path(file))
    return None


def _login(server: str) -> Callable[[], str] | None:
    name = base64.urlsafe_b64encode(hashlib.sha256(server.encode()).digest()).decode().rstrip("=")
    path = _folder("XDG_CONFIG_HOME", ".config") / f"tidewater/logins/{name}.json"
    # The command renews the login under a lock, because an issuer may end the session if a refresh token is used twice.
    renew = _Plugin(["tidewater", "credential", "--server", server], {}, None)

    def token() -> str:
        try:
            saved: str = json.loads(_read(path))["tokens"]["id_token"]
            expires = json.loads(base64.urlsafe_b64decode(saved.split(".")[1] + "=="))["exp"]
        except (LookupError, TypeError, ValueError):
            return renew()
        return saved if time.time() + RENEW_BEFORE < expires else renew()

    return token if path.exists() else None


class _Plugin:
    """A program that prints a token, as in kubectl's kubeconfigs."""

    def __init__(self, command: list[str], variables: dict[str, str], version: str | None) -> None:
        version = version or "client.authentication.k8s.io/v1"
        request = {"apiVersion": version, "kind": "ExecCredential", "spec": {"interactive": False}}
        self._command = command
        self._variables = {**variables, "KUBERNETES_EXEC_INFO": json.dumps(request)}
        self._token = ""
        self._expires = 0.0

    def __call__(self) -> str:
        if time.time() + RENEW_BEFORE < self._expires:
            return self._token
        program = self._command[0]
        try:
            done = subprocess.run(self._command, env={**os.environ, **self._variables}, capture_output=True, text=True)
        except OSError as error:
            raise ConfigError(f"{program} must renew your sign-in, but can't be run: {error}") from error
        try:
            status = json.loads(done.stdout)["status"]
            self._token = str(status["token"])
            expiry = status.get("expirationTimestamp")
            self._expires = datetime.fromisoformat(expiry.replace("Z", "+00:00")).timestamp() if expiry else math.inf
        except (KeyError, TypeError, ValueError):
            raise ConfigError(f"{program} printed no token: {done.stderr.strip()}") from None
        return self._token
