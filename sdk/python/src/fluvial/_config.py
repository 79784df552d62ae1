"""Finds the hub and the user's credentials. Secrets appear in no `repr` and no error."""

from __future__ import annotations

import base64
import json
import math
import os
import ssl
import subprocess
import tempfile
import time
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from pathlib import Path
from urllib.parse import urlsplit

import yaml

from ._hubs import EXTENSION, KnownHubs
from ._proxy import proxy_for
from ._util import Json, StrPath, compact
from .errors import ConfigError

DEFAULT_KUBECONFIG = "~/.config/fluvial/kubeconfig"
# Where a pod's Fluvial credentials are mounted. The pod's default token is never used: it is meant for the cluster's
# API server, where a hub could replay it.
POD_SECRETS = Path("/var/run/secrets/fluvial.io")
PLUGIN_TIMEOUT = 300


@dataclass(frozen=True)
class Options:
    """The connection arguments, completed from the environment. Equal options mean the same hub and user."""

    kubeconfig: str | None = None
    context: str | None = None
    server: str | None = None
    token: str | None = field(default=None, repr=False)
    token_file: str | None = None
    ca_file: str | None = None

    @classmethod
    def resolve(
        cls,
        kubeconfig: StrPath | None = None,
        context: str | None = None,
        server: str | None = None,
        token: str | None = None,
        token_file: StrPath | None = None,
        ca_file: StrPath | None = None,
    ) -> Options:
        """Completes the arguments from the environment. Its credentials go only to the server that it names itself."""
        env = os.environ.get
        if not kubeconfig and not server:
            kubeconfig = env("FLUVIAL_KUBECONFIG")
            if not kubeconfig and (server := env("FLUVIAL_SERVER")):
                ca_file = ca_file or env("FLUVIAL_CA_FILE") or _in_pod("ca.crt")
                if not token and not token_file:
                    token, token_file = env("FLUVIAL_API_TOKEN"), env("FLUVIAL_API_TOKEN_FILE") or _in_pod("token")
            else:
                kubeconfig = kubeconfig or _in_pod("kubeconfig") or DEFAULT_KUBECONFIG
        return cls(_absolute(kubeconfig), context, server, token, _absolute(token_file), _absolute(ca_file))


def _in_pod(name: str) -> Path | None:
    return POD_SECRETS / name if os.path.exists(POD_SECRETS / name) else None


def _absolute(path: StrPath | None) -> str | None:
    return os.path.abspath(os.path.expanduser(path)) if path else None


class Config:
    """A hub's address and trust roots, and a user's credentials."""

    def __init__(self, options: Options) -> None:
        self.options = options
        self._directory = Path(options.kubeconfig or ".").parent
        context, self._cluster, self._user = _read_kubeconfig(options) if options.kubeconfig else ({}, {}, {})
        if options.token or options.token_file:
            self._user = compact(token=options.token, tokenFile=options.token_file)
        if options.ca_file:
            self._cluster |= {"certificate-authority": options.ca_file, "certificate-authority-data": None}
        self.namespace: str = context.get("namespace") or "default"
        self.server = str(options.server or self._cluster.get("server")).rstrip("/")
        self.server_name: str | None = self._cluster.get("tls-server-name")
        try:
            url = urlsplit(self.server)
            valid = url.scheme == "https" and url.hostname and url.port != 0
        except ValueError:
            valid = False
        if not valid:
            raise ConfigError(f"the server {self.server!r} is not of the form https://HOST:PORT")
        self.hubs = KnownHubs(self.server, {} if options.server else self._cluster)
        self._plugin_token = ("", -math.inf)

    def proxy(self, server: str) -> str | None:
        return self._cluster.get("proxy-url") or proxy_for(server)

    def _pem(self, section: Json, key: str) -> bytes | None:
        if data := section.get(f"{key}-data"):
            return base64.b64decode(data)
        return (self._directory / str(section[key])).read_bytes() if section.get(key) else None

    @cached_property
    def tls(self) -> ssl.SSLContext:
        """The TLS context, which verifies the hub and presents the user's certificate if there is one."""
        try:
            authority = self._pem(self._cluster, "certificate-authority")
            context = trusting(authority.decode() if authority else None)
            if certificate := self._pem(self._user, "client-certificate"):
                # The ssl module loads keys only from files. Only the user can read this temporary file.
                with tempfile.NamedTemporaryFile(buffering=0) as file:
                    file.write(certificate + b"\n" + (self._pem(self._user, "client-key") or b""))
                    context.load_cert_chain(file.name)
        except (OSError, ValueError) as error:
            raise ConfigError(f"the certificates for {self.server} cannot be loaded: {error}") from None
        return context

    def headers(self) -> dict[str, str]:
        """The authorization header for one request. A token file is read each time, because its token may rotate."""
        token = self._user.get("token")
        if not token and (path := self._user.get("tokenFile")):
            try:
                token = (self._directory / path).read_text(errors="replace")
            except OSError as error:
                raise ConfigError(f"the token cannot be read: {error}") from None
        if not token and (plugin := self._user.get("exec")):
            if self._plugin_token[1] < time.time() + 30:
                self._plugin_token = self._run_plugin(plugin)
            token = self._plugin_token[0]
        token = str(token or "").strip()
        if not (token.isascii() and token.isprintable()):
            raise ConfigError("the token must be one line of ASCII")
        return {"Authorization": f"Bearer {token}"} if token else {}

    def authority(self) -> bytes:
        """The fleet's CA certificates as PEM; empty if the system's are trusted."""
        return self._pem(self._cluster, "certificate-authority") or b""

    def as_kubeconfig(self) -> Json:
        """A kubeconfig with the same hubs and user for the CLI. It is self-contained, and refers to no file."""

        def inline(section: Json, *keys: str) -> Json:
            return {f"{key}-data": base64.b64encode(pem).decode() for key in keys if (pem := self._pem(section, key))}

        cluster = compact(
            server=self.server, **{key: self._cluster.get(key) for key in ("tls-server-name", "proxy-url")}
        )
        cluster["extensions"] = [{"name": EXTENSION, "extension": {"servers": self.hubs.all()}}]
        user = compact(token=self.headers().get("Authorization", "").removeprefix("Bearer ") or None)
        sections = {
            "cluster": cluster | inline(self._cluster, "certificate-authority"),
            "user": user | inline(self._user, "client-certificate", "client-key"),
            "context": {"cluster": "fluvial", "user": "fluvial", "namespace": self.namespace},
        }
        lists = {f"{key}s": [{"name": "fluvial", key: section}] for key, section in sections.items()}
        return {"apiVersion": "v1", "kind": "Config", "current-context": "fluvial", **lists}

    def _run_plugin(self, plugin: Json) -> tuple[str, float]:
        """The token of a credential plugin, such as an OIDC login, and when it expires."""
        program = str(plugin.get("command"))
        info = {"apiVersion": plugin.get("apiVersion"), "kind": "ExecCredential", "spec": {"interactive": False}}
        try:
            env = os.environ | {item["name"]: item["value"] for item in plugin.get("env") or []}
            env["KUBERNETES_EXEC_INFO"] = json.dumps(info)
            command = [str(self._directory / program) if "/" in program else program, *(plugin.get("args") or [])]
            output = subprocess.check_output(command, env=env, stdin=subprocess.DEVNULL, timeout=PLUGIN_TIMEOUT)
            status = json.loads(output)["status"]
            if expiry := status.get("expirationTimestamp"):
                return status["token"], datetime.fromisoformat(expiry.replace("Z", "+00:00")).timestamp()
            return status["token"], time.time() + PLUGIN_TIMEOUT
        except (OSError, subprocess.SubprocessError, ValueError, KeyError, TypeError) as error:
            # The error's own text may quote secret arguments.
            raise ConfigError(f"the credential plugin {program!r} gave no token ({type(error).__name__})") from None


def trusting(authority: str | None) -> ssl.SSLContext:
    """A client context that verifies servers against the given PEM certificates, or else the system's."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if authority:
        context.load_verify_locations(cadata=authority)
    else:
        context.load_default_certs()
    return context


def _read_kubeconfig(options: Options) -> tuple[Json, Json, Json]:
    """The selected context, with its cluster and user."""
    path = Path(options.kubeconfig or "")

    def named(section: str, name: str) -> Json:
        entries = {entry["name"]: entry[section] for entry in document[f"{section}s"]}
        if name not in entries:
            raise ConfigError(f"{path} has no {section} {name!r}, only {sorted(entries)}")
        return dict(entries[name] or {})

    try:
        document = yaml.safe_load(path.read_bytes())
        context = named("context", options.context or document["current-context"])
        return context, named("cluster", context["cluster"]), named("user", context["user"])
    except FileNotFoundError:
        raise ConfigError(
            f"there is no kubeconfig at {path}: pass kubeconfig= or server=, set FLUVIAL_KUBECONFIG, "
            "or start a fleet on this machine with fluvial.LocalFleet()"
        ) from None
    except OSError as error:
        raise ConfigError(f"the kubeconfig cannot be read: {error}") from None
    except (yaml.YAMLError, KeyError, TypeError, ValueError):
        raise ConfigError(f"{path} is not a kubeconfig with contexts, clusters and users") from None
