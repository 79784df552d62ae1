# Generated from _async/transport.py by tools/unasync.py (`just fix`). Do not edit.
"""Requests to the hub.

Every request has a timeout. A write is sent again, to the fleet's next hub, only if it is known to have changed
nothing. A forked child never uses its parent's connections.
"""

from __future__ import annotations

import json
import os
import ssl
import time
import warnings
from collections.abc import Generator, Mapping
from contextlib import closing
from typing import Any

import httpx2

from .. import _program
from .._config import Config, Options
from .._hubs import HEADER
from .._kinds import Kind, api_path
from .._protocol import PROTOCOL, PROTOCOL_HEADER, VERSION_MARK, VERSION_PATH, mismatch
from .._util import Json, backoff, call, callers_level, compact, sleep
from .._version import __version__
from ..errors import ApiError, ConfigError, FluvialError, FluvialWarning, Invalid, NotFound, Unavailable, from_response

# How long a request is retried: long enough for a few leader elections.
RETRY_SECONDS = 15.0
PAGE_SIZE = 500
# The hub's limit for a JSON body. It stops reading a larger one, which would look like a broken connection.
MAX_BODY = 3 * 512 * 1024
# One address can be a load balancer for many hubs, some of them dead, so a connection is soon tried again.
CONNECT_SECONDS = 3
# The last attempt waits longer, since the line may simply be slow.
LAST_CONNECT_SECONDS = 10


class Transport:
    def __init__(self, options: Options, timeout: float = 60) -> None:
        self.config = Config(options)
        self.timeout = timeout
        self._pools: dict[tuple[int, str], httpx2.Client] = {}
        self._verified = False
        # The address whose hub has last stated this SDK's protocol number.
        self._matching = ""
        self._kinds: dict[str, Kind] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.config.options, self.timeout)

    def _pool(self, server: str) -> httpx2.Client:
        if (key := (os.getpid(), server)) not in self._pools:
            pool = httpx2.Client(
                base_url=server,
                verify=self.config.tls,
                proxy=self.config.proxy(server),
                trust_env=False,
                headers={
                    "User-Agent": f"fluvial-python/{__version__}",
                    "Accept": "application/json, */*",
                    HEADER: "?",
                    PROTOCOL_HEADER: str(PROTOCOL),
                },
            )
            self._pools.setdefault(key, pool)
        return self._pools[key]

    def close(self) -> None:
        for key in list(self._pools):
            if key[0] == os.getpid() and (pool := self._pools.pop(key, None)):
                pool.close()

    def _verify(self) -> None:
        """Checks that the server is a Fluvial hub. A Kubernetes API server would accept most calls, even deletions."""
        try:
            version = (self.send("GET", VERSION_PATH)).text
        except NotFound:
            version = ""
        if VERSION_MARK not in version:
            raise ConfigError(
                f"{self.config.server} is not a Fluvial hub: use the kubeconfig that `fluvial up`, "
                "`fluvial hub init` or `fluvial user create` wrote"
            )
        self._verified = True

    def send(
        self,
        method: str,
        path: str,
        body: Mapping[str, Any] | bytes | None = None,
        query: Mapping[str, Any] | None = None,
        *,
        headers: Mapping[str, str] | None = None,
        stream: bool = False,
        timeout: float | None = None,
        retry: bool = True,
    ) -> httpx2.Response:
        """Sends a request, with retries and failover. Returns a successful response, or raises an `ApiError`."""
        if not self._verified and path != VERSION_PATH:
            self._verify()
        timeout = timeout or self.timeout
        media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        if isinstance(body, bytes):
            media_type = "application/octet-stream"
        content = body if body is None or isinstance(body, bytes) else json.dumps(body, allow_nan=False)
        if isinstance(content, str) and len(content) > MAX_BODY:
            message = f"the request has {len(content)} bytes, more than the limit of {MAX_BODY} bytes (1.5 MiB)"
            raise Invalid(message, "RequestEntityTooLarge", 413)
        headers = {"Content-Type": media_type, **(headers or {}), **call(self.config.headers)}
        hubs, unreachable = self.config.hubs, set[str]()
        began, refusal = time.monotonic(), None
        deadline, pauses = began + min(RETRY_SECONDS, timeout), backoff()
        while True:
            server, untried = hubs.current, set(hubs.all()) - unreachable - {hubs.current}
            is_last = not untried and time.monotonic() > deadline
            request = self._pool(server).build_request(
                method,
                path,
                content=content,
                params=compact(**query or {}),
                headers=headers,
                timeout=httpx2.Timeout(
                    timeout, connect=min(timeout, LAST_CONNECT_SECONDS if is_last else CONNECT_SECONDS)
                ),
                extensions=compact(sni_hostname=self.config.server_name),
            )
            error: ApiError
            try:
                response = self._exchange(server, request, stream)
                if problem := mismatch(server, response):
                    response.close()
                    self._matching, refusal = "", ConfigError(problem, "ProtocolMismatch")
                    hubs.leave(server)
                    unreachable.add(server)
                    if set(hubs.all()) - unreachable:
                        continue
                    raise refusal
                if response.is_success:
                    if texts := [one.partition('"')[2][:-1] for one in response.headers.get_list("Warning")]:
                        warnings.warn("; ".join(texts).replace('\\"', '"'), FluvialWarning, stacklevel=callers_level())
                    return response
                error = from_response(response.status_code, response.read())
                safe = error.code in (429, 503) or (method == "GET" and isinstance(error, Unavailable))
                if error.code in (503, 504):
                    hubs.leave(server)
            except httpx2.TransportError as cause:
                if _is_untrusted(cause) and server == self.config.server:
                    raise ConfigError(f"{server} is not trusted ({cause}): check the CA") from None
                hubs.leave(server)
                unreachable.add(server)
                error = self._unreachable(cause, " or ".join(sorted(unreachable)))
                unsent = isinstance(cause, httpx2.ConnectError | httpx2.ConnectTimeout)
                is_silent = isinstance(cause, httpx2.ConnectTimeout) and time.monotonic() < began + timeout
                if (untried and (unsent or method == "GET")) or (is_silent and not is_last):
                    continue
                if refusal and (unsent or method == "GET") and not self._verified:
                    raise refusal from None
                # Retry only if a hub has answered before. Otherwise a wrong address is more likely than a restart.
                safe = self._verified and (unsent or method == "GET")
            pause = next(pauses)
            if not (retry and safe) or time.monotonic() + pause > deadline:
                raise error
            sleep(pause)

    def _exchange(self, server: str, request: httpx2.Request, stream: bool) -> httpx2.Response:
        """Sends a request once. Instead of a write, a hub of another protocol gets only a request for its version."""
        pool = self._pool(server)
        # A hub of protocol 1 would carry out a write, so first ask an untried hub.
        if request.method != "GET" and server != self._matching:
            version = pool.send(pool.build_request("GET", VERSION_PATH, extensions=request.extensions))
            if mismatch(server, version):
                return version
        response = pool.send(request, stream=stream)
        if PROTOCOL_HEADER in response.headers:
            self._matching = server
        if addresses := response.headers.get(HEADER):
            self.config.hubs.learn(addresses)
        return response

    def _unreachable(self, cause: Exception, server: str) -> Unavailable:
        why = str(cause) or type(cause).__name__
        return Unavailable(f"no answer from the hub at {server}: {why}; is it running?", "Unreachable")

    def request(self, method: str, url: str, body: Mapping[str, Any] | None = None, /, **query: Any) -> Json:
        if method in ("POST", "PUT", "PATCH"):
            query["fieldValidation"] = "Strict"
        answer: Json = (self.send(method, url, body, query)).json()
        return answer

    def lines(self, path: str, timeout: float, **query: Any) -> Generator[str, None, None]:
        """Streams the lines of a response, with their line feeds.

        Only a line feed ends a line, because JSON strings may contain other line separators.
        """
        response = self.send("GET", path, query=query, stream=True, timeout=timeout, retry=False)
        pending: list[str] = []
        try:
            with closing(response):
                for text in response.iter_text():
                    *ends, rest = text.split("\n")
                    for end in ends:
                        yield "".join([*pending, end, "\n"])
                        pending.clear()
                    pending.append(rest)
        except httpx2.TransportError as cause:
            raise self._unreachable(cause, self.config.hubs.current) from None
        if any(pending):
            yield "".join(pending)

    def rows(self, path: str, **query: Any) -> list[Json]:
        """Reads a response with one JSON object on each line. If the hub fails midway, the last line has the error."""
        rows = [json.loads(line) for line in (self.send("GET", path, query=query)).content.splitlines()]
        if rows and "error" in rows[-1]:
            *_, name, what = path.split("/")
            raise FluvialError(f"the {what} of {name!r} cannot be read whole: {rows[-1]['error']}")
        return rows

    def command(self, command: str, /, *names: str, check: bool = True, **flags: Any) -> Any:
        """Runs a CLI command as this user. Returns its output as text, or parsed if `output="json"` is given."""
        if not self._verified:
            self._verify()
        text = call(_program.run, self.config, command, names, flags, check)
        return json.loads(text) if flags.get("output") == "json" else text

    def collect(self, path: str, **query: Any) -> tuple[list[Json], str]:
        """All pages of a list, and its revision."""
        items: list[Json] = []
        while True:
            page = self.request("GET", path, limit=PAGE_SIZE, **query)
            items += page["items"]
            query["continue"] = page["metadata"].get("continue")
            if not query["continue"]:
                return items, page["metadata"]["resourceVersion"]

    def kind(self, name: str) -> Kind:
        """Finds a kind by its name or plural, in any case."""
        if name.lower() not in self._kinds:
            groups = (self.request("GET", "/apis"))["groups"]
            for version in ["v1", *(group["preferredVersion"]["groupVersion"] for group in groups)]:
                for found in (self.request("GET", api_path(version)))["resources"]:
                    if "/" not in found["name"]:
                        kind = Kind(version, found["kind"], found["name"], found["namespaced"])
                        self._kinds = {kind.name.lower(): kind, kind.plural: kind} | self._kinds
        if name.lower() not in self._kinds:
            known = ", ".join(sorted({kind.name for kind in self._kinds.values()}))
            raise ValueError(f"the hub has no kind {name!r}, only {known}")
        return self._kinds[name.lower()]


def _is_untrusted(error: BaseException | None) -> bool:
    while error and not isinstance(error, ssl.SSLCertVerificationError):
        error = error.__cause__ or error.__context__
    return error is not None
