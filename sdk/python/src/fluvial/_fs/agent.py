"""Reads straight from an agent: open files over its Unix socket, and byte ranges over its S3 endpoint.

After a failure the caller falls back to the hub, whose error is the one to show.
"""

from __future__ import annotations

import hashlib
import hmac
import http.client
import io
import json
import logging
import os
import socket
import time
import weakref
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from urllib.parse import quote, urlsplit

from .._util import Json

CONNECT_SECONDS = 2
# After this long without a byte, a second connection checks whether the agent is only slow.
SILENCE_SECONDS = 3
READ_SECONDS = 60
FETCH_SECONDS = 3600
# The longest time for which an unreachable agent is not tried again. A laptop may never reach any agent.
AVOID_SECONDS = 300
# The shortest such time for an agent that timed out, because each further timeout would cost seconds.
AVOID_SILENT_SECONDS = 8
MAX_IDLE = 32


log = logging.getLogger("fluvial")


class RefusedError(Exception):
    """An agent has found that a file cannot be read as the version has it. Other agents might not notice that."""


@dataclass(frozen=True)
class S3Access:
    """Read-only S3 access to a dataset, for Polars, Spark and others that do not use fsspec. Use path-style URLs."""

    url: str
    endpoint: str
    region: str
    expires_at: str
    access_key_id: str = field(repr=False)
    secret_access_key: str = field(repr=False)

    @classmethod
    def _parse(cls, answer: Json, item: Json) -> S3Access:
        url = f"s3://{answer['bucket']}/{answer['prefix']}".rstrip("/")
        return cls(
            url, item["url"], answer["region"], answer["expiresAt"], item["accessKeyId"], item["secretAccessKey"]
        )

    @property
    def storage_options(self) -> dict[str, str]:
        """The settings under the names that Polars uses."""
        return {
            "aws_endpoint_url": self.endpoint,
            "aws_region": self.region,
            "aws_access_key_id": self.access_key_id,
            "aws_secret_access_key": self.secret_access_key,
            "aws_allow_http": str(self.endpoint.startswith("http:")).lower(),
        }


class Pool[Connection: (socket.socket, http.client.HTTPConnection)]:
    """Connections to one address, each used by one thread at a time."""

    def __init__(self, address: str, connect: Callable[[str], Connection]) -> None:
        self._address = address
        self._connect: Callable[[str], Connection] = connect
        self._idle: list[Connection] = []
        self._avoid_until, self._avoid_for = 0.0, 1.0
        weakref.finalize(self, _close_all, self._idle)

    def disconnect(self) -> None:
        _close_all(self._idle)

    def avoid(self, error: Exception) -> None:
        """Stops using the address for a while. The pause grows with each failure."""
        if isinstance(error, TimeoutError):
            self._avoid_for = max(self._avoid_for, AVOID_SILENT_SECONDS)
            self.disconnect()
        log.info("not reading from the agent at %s for %g s: %s", self._address, self._avoid_for, error)
        self._avoid_until = time.monotonic() + self._avoid_for
        self._avoid_for = min(self._avoid_for * 8, AVOID_SECONDS)

    def use[T](self, exchange: Callable[[Connection], T]) -> T | None:
        while time.monotonic() >= self._avoid_until:
            connection = None
            with suppress(IndexError):
                connection = self._idle.pop()
            reused = connection is not None
            try:
                connection = connection or self._connect(self._address)
                result = exchange(connection)
                if len(self._idle) < MAX_IDLE:
                    self._idle.append(connection)
                    connection = None
                self._avoid_for = 1.0
                return result
            except (OSError, http.client.HTTPException) as error:
                # The agent closes idle connections, so the failure of a reused connection proves nothing, unless it is
                # a timeout.
                if not reused or isinstance(error, TimeoutError):
                    self.avoid(error)
            finally:
                if connection:
                    connection.close()
        return None


def _close_all[Connection: (socket.socket, http.client.HTTPConnection)](connections: list[Connection]) -> None:
    with suppress(IndexError):
        while True:
            connections.pop().close()


def _wait[T](receive: Callable[[], T], seconds: float, ping: Callable[[], None]) -> T:
    """Retries `receive` after each timeout, for up to `seconds`. In between, `ping` raises if the agent is dead."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return receive()
        except TimeoutError:
            if time.monotonic() >= deadline:
                raise
        ping()


def _connect_socket(name: str) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    try:
        connection.settimeout(CONNECT_SECONDS)
        connection.connect(f"\0{name[1:]}" if name.startswith("@") else name)
        connection.settimeout(SILENCE_SECONDS)
    except OSError:
        connection.close()
        raise
    return connection


def _ping_socket(name: str) -> None:
    with _connect_socket(name) as connection:
        connection.settimeout(CONNECT_SECONDS)
        connection.send(b"{}")
        connection.recv(4096)


def _dial(endpoint: str) -> http.client.HTTPConnection:
    # The standard library's client costs much less per request and per byte than httpx, which is used for the hub.
    url = urlsplit(endpoint)
    kind = http.client.HTTPSConnection if url.scheme == "https" else http.client.HTTPConnection
    return kind(url.netloc, timeout=CONNECT_SECONDS)


def _ping_http(endpoint: str) -> None:
    """Checks that the agent is alive. Any response counts, even an error."""
    with closing(_dial(endpoint)) as connection:
        connection.request("HEAD", "/")
        connection.getresponse().close()


class _Incoming(io.RawIOBase):
    """The raw bytes of a response. A read keeps waiting only while the agent answers pings."""

    def __init__(self, endpoint: str, connection: socket.socket, file: io.BufferedReader) -> None:
        # Hold the file, because it keeps the socket open after the HTTP connection has released it.
        self._ping, self._connection, self._file = partial(_ping_http, endpoint), connection, file

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return _wait(partial(self._connection.recv_into, buffer), READ_SECONDS, self._ping)

    def close(self) -> None:
        self._file.close()
        super().close()


def _connect_http(endpoint: str) -> http.client.HTTPConnection:
    class Response(http.client.HTTPResponse):
        def __init__(self, sock: socket.socket, *arguments: Any, **options: Any) -> None:
            super().__init__(sock, *arguments, **options)
            self.fp = io.BufferedReader(_Incoming(endpoint, sock, self.fp))

    connection = _dial(endpoint)
    connection.connect()
    connection.timeout, connection.response_class = SILENCE_SECONDS, Response
    connection.sock.settimeout(SILENCE_SECONDS)
    return connection


class Pools:
    """The connection pools of a process. They are kept apart from the access keys, which are renewed often."""

    def __init__(self) -> None:
        self.sockets: dict[str, Pool[socket.socket]] = {}
        self.http: dict[str, Pool[http.client.HTTPConnection]] = {}

    def disconnect(self) -> None:
        for pools in (self.sockets, self.http):
            for pool in pools.values():
                pool.disconnect()


class Agent:
    """One agent, with the user's keys for one dataset."""

    def __init__(self, answer: Json, item: Json, pools: Pools) -> None:
        self.cluster: str = item["cluster"]
        self._access = access = S3Access._parse(answer, item)
        self._host = urlsplit(access.endpoint).netloc
        self._http = pools.http.setdefault(access.endpoint, Pool(access.endpoint, _connect_http))
        self._socket_name = name = item.get("socket") or ""
        self._socket = pools.sockets.setdefault(name, Pool(name, _connect_socket)) if name else None
        identity = {
            "accessKeyId": access.access_key_id,
            "secretAccessKey": access.secret_access_key,
            "namespace": answer["bucket"],
            "dataset": answer["prefix"].rstrip("/"),
        }
        # Encode the constant part of a request once, because a request is sent for every small file.
        self._request_start = json.dumps(identity).removesuffix("}")

    def open(self, root: str, path: str, fetch: bool) -> tuple[int, int | None] | None:
        """Returns a file's size, and a descriptor if the agent has the whole file. `fetch` makes it cache the file."""
        fields = f'"root":"{root}","path":{json.dumps(path)},"fetch":{"true" if fetch else "false"}'
        reply, descriptor = self._request(fields, FETCH_SECONDS if fetch else READ_SECONDS)
        return (reply["size"], descriptor) if "size" in reply else None

    def locations(self, root: str, opens: int, bytes_read: int) -> int | None:
        """A descriptor of the version's location table, if this user may open the agent's cache directly.

        The request also reports what was read through the table, which the agent cannot see.
        """
        usage = f'"opens":{opens},"bytesRead":{bytes_read}'
        return self._request(f'"root":"{root}","path":"","locations":true,{usage}', READ_SECONDS)[1]

    def prefetch(self, root: str, paths: list[str]) -> bool:
        """Names the files that are read next. Returns whether the agent will fetch them into its cache."""
        reply, _ = self._request(f'"root":"{root}","path":"","prefetch":{json.dumps(paths)}', READ_SECONDS)
        return bool(reply.get("accepted"))

    def _request(self, fields: str, timeout: float) -> tuple[Json, int | None]:
        def exchange(connection: socket.socket) -> tuple[Json, int | None]:
            connection.send(f"{self._request_start},{fields}}}".encode())
            packet, descriptors, _, _ = _wait(partial(socket.recv_fds, connection, 65536, 1), timeout, self._ping)
            if not packet:
                raise ConnectionResetError("the agent closed the connection")
            for descriptor in descriptors:
                os.set_inheritable(descriptor, False)
            return json.loads(packet.decode()), next(iter(descriptors), None)

        return (self._socket and self._socket.use(exchange)) or ({}, None)

    def _ping(self) -> None:
        try:
            _ping_socket(self._socket_name)
        except TimeoutError as error:
            # The same process serves the S3 endpoint, so avoid that too.
            self._http.avoid(error)
            raise

    def read(self, root: str, path: str, headers: dict[str, str]) -> bytes | None:
        return self._get(root, path, headers, http.client.HTTPResponse.read)

    def read_into(self, root: str, path: str, start: int, buffer: memoryview) -> bool:
        def receive(response: http.client.HTTPResponse) -> bool:
            if response.length != len(buffer) or response.readinto(buffer) != len(buffer):
                raise http.client.IncompleteRead(b"", len(buffer))
            return True

        return bool(self._get(root, path, {"Range": f"bytes={start}-{start + len(buffer) - 1}"}, receive))

    def _get[T](
        self, root: str, path: str, headers: dict[str, str], receive: Callable[[http.client.HTTPResponse], T]
    ) -> T | None:
        target, query = quote(f"{self._access.url.removeprefix('s3:/')}/{path}"), f"versionId={quote(root, safe='')}"

        def exchange(connection: http.client.HTTPConnection) -> T | None:
            connection.request("GET", f"{target}?{query}", headers=headers | self._sign(target, query))
            response = connection.getresponse()
            if response.status == (206 if "Range" in headers else 200):
                return receive(response)
            response.read()
            if response.status == http.client.CONFLICT:
                raise RefusedError
            return None

        return self._http.use(exchange)

    def _sign(self, target: str, query: str) -> dict[str, str]:
        """The headers of AWS Signature Version 4."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        scope = f"{now[:8]}/{self._access.region}/s3/aws4_request"
        headers = {"host": self._host, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
        names, lines = ";".join(headers), "".join(f"{name}:{value}\n" for name, value in headers.items())
        request = hashlib.sha256(f"GET\n{target}\n{query}\n{lines}\n{names}\nUNSIGNED-PAYLOAD".encode()).hexdigest()
        key = f"AWS4{self._access.secret_access_key}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{request}"]:
            key = hmac.digest(key, part.encode(), "sha256")
        fields = f"Credential={self._access.access_key_id}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
        return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}
