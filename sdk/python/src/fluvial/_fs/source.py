"""Reads and writes the live sources of a writable dataset through the hub, without a mount or root privileges."""

from __future__ import annotations

import errno
import functools
import logging
import os
import time
import uuid
from contextlib import suppress
from typing import IO

import httpx2

from .._sync.transport import Transport
from .._util import Json, backoff
from ..errors import AlreadyExists, ApiError, Conflict, NotFound, Unavailable
from . import accesses, changes
from .file import RemoteFile
from .view import Tree, as_os_errors, read_slice

# The maximum size of one request.
PIECE_BYTES = 8 << 20
# How long a call waits for a cutover, or for a store or an agent that is away. Mounts wait equally long.
WAIT_SECONDS = 300
# How many times a change is sent at most, if the agent restarts or a cutover switches the dataset's source meanwhile.
ATTEMPTS = 3
# The hub answers with these statuses if a call has changed nothing, and with `UNKNOWN_OUTCOME` if it may have.
NOT_DONE = (429, 503)
UNKNOWN_OUTCOME = 504

log = logging.getLogger("fluvial")


class Retries:
    """Paces the attempts of one call that fails with one of these statuses."""

    def __init__(self, *codes: int) -> None:
        self._codes, self._pauses = codes, backoff()
        self._deadline: float | None = None

    def wait_or_raise(self, error: Unavailable) -> None:
        """Pauses before the next attempt. Raises `error` if it has another status, or if the time is up."""
        if error.code not in self._codes:
            raise error
        if self._deadline is None:
            self._deadline = time.monotonic() + WAIT_SECONDS
            log.warning("retrying for up to %d s: %s", WAIT_SECONDS, error)
        if time.monotonic() > self._deadline:
            raise error
        time.sleep(next(self._pauses))


class Source(Tree):
    def __init__(self, hub: Transport, namespace: str, name: str, uid: str) -> None:
        super().__init__(hub, namespace, name)
        self.uid, self._has_written = uid, False
        self._write = accesses.Access("hub", namespace, name)

    def open(self, path: str) -> RemoteFile:
        path, entry = self._file(path)
        return RemoteFile(entry["size"], functools.partial(self._range, path, entry["tag"]), lambda *_: False)

    def read(self, path: str, start: int | None, end: int | None) -> bytes:
        return read_slice(self.open(path), start, end)

    def check_writable(self) -> None:
        """Checks access before the first file is written, so that an error is raised on opening and not on closing."""
        if not self._has_written:
            self.stat("")

    def put(self, path: str, file: IO[bytes], exclusive: bool) -> None:
        retries, attempt = Retries(UNKNOWN_OUTCOME), 1
        unknown_outcome: Unavailable | None = None
        with as_os_errors(f"{self._url}/{path}"):
            while True:
                try:
                    self._record(self._upload(path, file, exclusive), path)
                    return
                except Unavailable as error:
                    retries.wait_or_raise(error)
                    unknown_outcome = error
                except Conflict as error:
                    # The file that is in the way may be the one that an earlier attempt has stored.
                    if unknown_outcome and isinstance(error, AlreadyExists):
                        raise unknown_outcome from error
                    if attempt == ATTEMPTS or error.reason not in ("UploadLost", "SourceSwitched"):
                        raise
                    attempt += 1
                    # The cutover may have copied this file to the new source already, so allow overwriting it.
                    exclusive &= error.reason != "SourceSwitched"

    def is_link(self, path: str) -> bool:
        with suppress(FileNotFoundError, NotADirectoryError):
            return bool(self._lstat(path)["type"] == "link")
        return False

    def make_directory(self, path: str) -> None:
        self._record(self._change("PUT", "tree", path), path, subtree=False)

    def remove(self, path: str) -> None:
        self._record(self._change("DELETE", "file", path), path)

    def rename(self, path: str, to: str) -> None:
        # `_change` takes a missing entry for the result of an earlier attempt, so the entry must exist at first.
        self._lstat(path)
        self._record(self._change("POST", "rename", path, to=to), path, to)

    def _record(self, answer: Json, *paths: str, subtree: bool = True) -> None:
        self._has_written = True
        for path in paths:
            changes.record(self.uid, self._hub, self._api, answer["change"], path, subtree=subtree)
        if subtree:
            accesses.note_write(self._hub.config, self._write, *paths)

    def wait_for_scan(self) -> None:
        """Waits until a version has all that was written through the hub."""
        with as_os_errors(self._url):
            changes.wait_for_scan(self._hub, self._api, None, changes.SCAN_SECONDS)

    def _change(self, method: str, part: str, path: str, **query: str) -> Json:
        retries = Retries(UNKNOWN_OUTCOME)
        attempt = 1
        may_be_done = False
        with as_os_errors(f"{self._url}/{path}"):
            while True:
                try:
                    return dict(self._send(method, part, None, {"path": path, **query}).json())
                except Unavailable as error:
                    retries.wait_or_raise(error)
                except Conflict as error:
                    if attempt == ATTEMPTS or error.reason != "SourceSwitched":
                        raise
                    attempt += 1
                except NotFound:
                    if not may_be_done:
                        raise
                    # The path is gone, so an earlier attempt took effect. This reply has the latest change's number.
                    return dict(self._send("POST", "scan", None, {}).json())
                may_be_done = True

    def _upload(self, path: str, file: IO[bytes], exclusive: bool) -> Json:
        size, upload = file.seek(0, os.SEEK_END), {"path": path, "upload": uuid.uuid4().hex}
        offset = file.seek(0)
        try:
            while True:
                more = offset + PIECE_BYTES < size
                piece = {"size": size, "exclusive": exclusive, "offset": offset, "more": more}
                data = file.read(min(PIECE_BYTES, size - offset))
                answer = self._send("PUT", "file", data, {**upload, **piece})
                if not more:
                    return dict(answer.json())
                offset += PIECE_BYTES
        except BaseException:
            if offset:
                with suppress(ApiError):
                    self._hub.send("DELETE", f"{self._api}/source/upload", query=upload, timeout=5, retry=False)
            raise

    def _send(self, method: str, part: str, data: bytes | None, query: Json) -> httpx2.Response:
        """Repeats a request until it is answered, unless it may have changed something."""
        retries = Retries(*NOT_DONE, UNKNOWN_OUTCOME) if method == "GET" else Retries(*NOT_DONE)
        while True:
            try:
                return self._hub.send(method, f"{self._api}/source/{part}", data, query)
            except Unavailable as error:
                retries.wait_or_raise(error)

    def _range(self, path: str, tag: str, start: int, end: int) -> bytes:
        parts = []
        with as_os_errors(f"{self._url}/{path}"):
            for offset in range(start, end, PIECE_BYTES):
                query = {"path": path, "tag": tag, "offset": offset, "length": min(PIECE_BYTES, end - offset)}
                parts.append(self._send("GET", "file", None, query).content)
        if len(data := b"".join(parts)) != end - start:
            raise OSError(errno.EIO, f"asked for {end - start} bytes and got {len(data)}", f"{self._url}/{path}")
        return data

    def _tree(self, path: str, **query: object) -> Json:
        with as_os_errors(f"{self._url}/{path}"):
            return dict(self._send("GET", "tree", None, {"path": path, **query}).json())

    def _resolve(self, path: str) -> tuple[str, Json]:
        # The agent reports a link in the path as NotADirectoryError, so a missing file needs only this one request.
        with suppress(NotADirectoryError):
            if (entry := self._lstat(path))["type"] != "link":
                return path, entry
        return super()._resolve(path)
