"""Reads and writes the live sources of a writable dataset through the hub, without a mount or root privileges."""

from __future__ import annotations

import errno
import functools
import os
import time
import uuid
from contextlib import suppress
from typing import IO

from .._sync.transport import Transport
from .._util import Json, backoff
from ..errors import ApiError, Conflict, Unavailable
from . import changes
from .file import RemoteFile
from .view import Tree, as_os_errors, read_slice

# The maximum size of one request.
PIECE_BYTES = 8 << 20
# How long a write waits while a cutover holds it back. Mounts wait equally long.
HOLD_SECONDS = 300
# How many times a file is sent at most, if the agent restarts or a cutover switches the dataset's source meanwhile.
ATTEMPTS = 3


class Source(Tree):
    def __init__(self, hub: Transport, namespace: str, name: str, uid: str) -> None:
        super().__init__(hub, namespace, name)
        self.uid, self._has_written = uid, False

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
        with as_os_errors(f"{self._url}/{path}"):
            for attempt in range(1, ATTEMPTS + 1):
                try:
                    self._record(self._upload(path, file, exclusive), path)
                    return
                except Conflict as error:
                    if attempt == ATTEMPTS or error.reason not in ("UploadLost", "SourceSwitched"):
                        raise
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
        self._record(self._change("POST", "rename", path, to=to), path, to)

    def _record(self, answer: Json, *paths: str, subtree: bool = True) -> None:
        self._has_written = True
        for path in paths:
            changes.record(self.uid, self._hub, self._api, answer["change"], path, subtree=subtree)

    def _change(self, method: str, part: str, path: str, **query: str) -> Json:
        with as_os_errors(f"{self._url}/{path}"):
            try:
                return self._send(method, part, None, {"path": path, **query})
            except Conflict as error:
                if error.reason != "SourceSwitched":
                    raise
        with suppress(FileNotFoundError), as_os_errors(f"{self._url}/{path}"):
            return self._send(method, part, None, {"path": path, **query})
        # The path is gone from the new source: the cutover has already copied the result of the first attempt.
        return {"change": 0}

    def _upload(self, path: str, file: IO[bytes], exclusive: bool) -> Json:
        size, upload = file.seek(0, os.SEEK_END), {"path": path, "upload": uuid.uuid4().hex}
        offset = file.seek(0)
        try:
            while True:
                more = offset + PIECE_BYTES < size
                piece = {"size": size, "exclusive": exclusive, "offset": offset, "more": more}
                answer = self._send("PUT", "file", file.read(min(PIECE_BYTES, size - offset)), {**upload, **piece})
                if not more:
                    return answer
                offset += PIECE_BYTES
        except BaseException:
            if offset:
                with suppress(ApiError):
                    self._hub.send("DELETE", f"{self._api}/source/upload", query=upload, timeout=5, retry=False)
            raise

    def _send(self, method: str, part: str, data: bytes | None, query: Json) -> Json:
        deadline, pauses = time.monotonic() + HOLD_SECONDS, backoff()
        while True:
            try:
                return dict(self._hub.send(method, f"{self._api}/source/{part}", data, query).json())
            except Unavailable as error:
                if error.code != 429 or time.monotonic() > deadline:
                    raise
            time.sleep(next(pauses))

    def _range(self, path: str, tag: str, start: int, end: int) -> bytes:
        parts = []
        with as_os_errors(f"{self._url}/{path}"):
            for offset in range(start, end, PIECE_BYTES):
                query = {"path": path, "tag": tag, "offset": offset, "length": min(PIECE_BYTES, end - offset)}
                parts.append(self._hub.send("GET", f"{self._api}/source/file", query=query).content)
        if len(data := b"".join(parts)) != end - start:
            raise OSError(errno.EIO, f"asked for {end - start} bytes and got {len(data)}", f"{self._url}/{path}")
        return data

    def _tree(self, path: str, **query: object) -> Json:
        with as_os_errors(f"{self._url}/{path}"):
            return self._hub.request("GET", f"{self._api}/source/tree", path=path, **query)

    def _resolve(self, path: str) -> tuple[str, Json]:
        # The agent reports a link in the path as NotADirectoryError, so a missing file needs only this one request.
        with suppress(NotADirectoryError):
            if (entry := self._lstat(path))["type"] != "link":
                return path, entry
        return super()._resolve(path)
