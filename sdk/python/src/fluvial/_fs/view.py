"""The ways to see a dataset's files. Paths here are relative to the dataset, and errors are `OSError`s."""

from __future__ import annotations

import errno
import functools
import io
import os
import posixpath
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path

from .. import _host
from .._kinds import DATASET
from .._sync.transport import Transport
from .._util import Json, T
from ..errors import ApiError
from .agent import Agent
from .file import LocalFile, RemoteFile
from .short_circuit import ShortCircuit

MAX_LINKS = 40
MAX_CACHED_ENTRIES = 200_000
PAGE_SIZE = 10_000


def os_error(number: int, path: str) -> OSError:
    return OSError(number, os.strerror(number), path)


@contextmanager
def as_os_errors(path: str) -> Iterator[None]:
    """Libraries that read files expect `FileNotFoundError` and its siblings."""
    try:
        yield
    except ApiError as error:
        numbers = {400: errno.EINVAL, 401: errno.EACCES, 403: errno.EACCES, 404: errno.ENOENT}
        raise OSError(numbers.get(error.code, errno.EIO), str(error), path) from error


def _slice(file: LocalFile | RemoteFile, start: int | None, end: int | None) -> bytes:
    with file:
        start, end, _ = slice(start, end).indices(file.size)
        file.seek(start)
        return file.read(max(0, end - start))


class Mounted:
    """A mount on this machine. Opening a file in its `cache` saves the round trip to the mount process."""

    def __init__(self, directory: Path, cache: ShortCircuit | None = None) -> None:
        self.directory, self.cache = directory, cache

    def stat(self, path: str) -> Json:
        found = (self.directory / path).stat()
        if stat.S_ISDIR(found.st_mode):
            return {"type": "directory", "size": 0}
        return {"type": "file", "size": found.st_size, "mtime": found.st_mtime}

    def entries(self, path: str) -> dict[str, Json]:
        found: dict[str, Json] = {}
        with os.scandir(self.directory / path) as entries:
            for entry in entries:
                # In a writable mount an entry may be gone by now.
                with suppress(FileNotFoundError):
                    found[entry.name] = (
                        {"type": "link", "size": 0, "destination": os.readlink(entry)}
                        if entry.is_symlink()
                        else self.stat(posixpath.join(path, entry.name))
                    )
        return found

    def open(self, path: str) -> LocalFile:
        cached = self.cache and self.cache.open(path)
        return LocalFile(io.FileIO(cached[1] if cached else f"{self.directory}/{path}"))

    def read(self, path: str, start: int | None, end: int | None) -> bytes:
        if start is None and end is None:
            if self.cache and (data := self.cache.read(path)) is not None:
                return data
            with io.FileIO(f"{self.directory}/{path}") as file:
                return file.readall()
        return _slice(self.open(path), start, end)


class Version:
    """One version of a dataset. It never changes, so its listings can be kept."""

    def __init__(
        self, hub: Transport, agents: Callable[[], Sequence[Agent]], namespace: str, name: str, root: str
    ) -> None:
        # Agents are looked up for each read, since an open file may outlive their keys.
        self._hub, self._agents, self.root = hub, agents, root
        self._api, self._url = DATASET.path(namespace, name), f"fluvial://{namespace}/{name}"
        self._entries: dict[str, Json] = {}
        self.cache = ShortCircuit(agents, root)

    def stat(self, path: str) -> Json:
        return self._resolve(path)[1]

    def entries(self, path: str) -> dict[str, Json]:
        path, after, found = self._resolve(path)[0], None, dict[str, Json]()
        while True:
            page = self._tree(path, limit=PAGE_SIZE, after=after)
            found |= {item["name"]: self._remember(posixpath.join(path, item["name"]), item) for item in page["items"]}
            if not (after := page["next"]):
                return found

    def open(self, path: str, fetch: bool = False) -> LocalFile | RemoteFile:
        if not (opened := self.cache.open(path) or self._descriptor(path, fetch)):
            target, size = self._file(path)
            opened = (target != path and self._descriptor(target, fetch)) or (size, None)
            path = target
        size, descriptor = opened
        if descriptor is None:
            return RemoteFile(size, functools.partial(self._range, path), functools.partial(self._range_into, path))
        return LocalFile(io.FileIO(descriptor))

    def read(self, path: str, start: int | None, end: int | None) -> bytes:
        if start is None and end is None:
            if (data := self.cache.read(path)) is not None:
                return data
            # One round trip for each file, which is what a training loop needs.
            _, descriptor = self._descriptor(path, False) or (0, None)
            if descriptor is not None:
                with io.FileIO(descriptor) as file:
                    return file.readall()
            try:
                return self._get(path, {})
            except OSError as error:
                # A link, a directory or nothing: the slow way tells which.
                if error.errno not in (errno.ENOENT, errno.EINVAL):
                    raise
        return _slice(self.open(path), start, end)

    def _descriptor(self, path: str, fetch: bool) -> tuple[int, int | None] | None:
        for agent in self._agents():
            if opened := agent.open(self.root, path, fetch):
                return opened
        return None

    def _get(self, path: str, headers: dict[str, str]) -> bytes:
        for agent in self._agents():
            if (data := agent.read(self.root, path, headers)) is not None:
                return data
        with as_os_errors(f"{self._url}/{path}"):
            query = {"path": path, "root": self.root}
            return self._hub.send("GET", f"{self._api}/file", query=query, headers=headers).content

    def _range(self, path: str, start: int, end: int) -> bytes:
        data = self._get(path, {"Range": f"bytes={start}-{end - 1}"})
        if len(data) != end - start:
            raise OSError(errno.EIO, f"asked for {end - start} bytes and got {len(data)}", f"{self._url}/{path}")
        return data

    def _range_into(self, path: str, start: int, buffer: memoryview) -> bool:
        return any(agent.read_into(self.root, path, start, buffer) for agent in self._agents())

    def _tree(self, path: str, **query: object) -> Json:
        with as_os_errors(f"{self._url}/{path}"):
            return self._hub.request("GET", f"{self._api}/tree", path=path, root=self.root, **query)

    def _remember(self, path: str, item: Json) -> Json:
        entry = {"type": item["type"], "size": item.get("size", 0)}
        if item["type"] == "symlink":
            entry |= {"type": "link", "destination": item["target"]}
        if item.get("mtime"):
            seconds, _, fraction = item["mtime"].removesuffix("Z").partition(".")
            entry["mtime"] = datetime.fromisoformat(f"{seconds}+00:00").timestamp() + float(f"0.{fraction}")
        if len(self._entries) >= MAX_CACHED_ENTRIES:
            self._entries = {}
        self._entries[path] = entry
        return entry

    def _lstat(self, path: str) -> Json:
        return self._entries.get(path) or self._remember(path, self._tree(path, stat=True)["items"][0])

    def _file(self, path: str) -> tuple[str, int]:
        target, entry = self._resolve(path)
        if entry["type"] != "file":
            raise os_error(errno.EISDIR, f"{self._url}/{path}")
        return target, entry["size"]

    def _resolve(self, path: str) -> tuple[str, Json]:
        """Follows symbolic links, as a mount would, but never out of the dataset."""
        with suppress(FileNotFoundError):
            if (entry := self._lstat(path))["type"] != "link":
                return path, entry
        resolved, pending, links = "", path.split("/"), 0
        with suppress(FileNotFoundError):
            while pending:
                candidate = posixpath.normpath(posixpath.join(resolved, pending.pop(0)))
                if candidate == "..":
                    break
                candidate = "" if candidate == "." else candidate
                if (entry := self._lstat(candidate))["type"] != "link":
                    resolved = candidate
                elif entry["destination"].startswith("/"):
                    break
                elif (links := links + 1) > MAX_LINKS:
                    raise os_error(errno.ELOOP, f"{self._url}/{path}")
                else:
                    pending[:0] = entry["destination"].split("/")
            else:
                return resolved, self._lstat(resolved)
        raise os_error(errno.ENOENT, f"{self._url}/{path}")


class HostMount:
    """A DatasetMount, which may end at any time. From then on the dataset's `version` is read instead."""

    def __init__(self, mount: Mounted, uid: str, version: Version) -> None:
        self._mount, self._uid, self.version = mount, uid, version

    def current(self) -> Mounted | Version:
        return self._mount if _host.is_mounted(self._uid) else self.version

    def _either(self, call: Callable[[Mounted | Version], T], confirm: bool = False) -> T:
        try:
            result = call(self._mount)
            if not confirm or _host.is_mounted(self._uid):
                return result
        except OSError as error:
            if error.errno not in (errno.ENOTCONN, errno.ECONNABORTED) and _host.is_mounted(self._uid):
                raise
        return call(self.version)

    def stat(self, path: str) -> Json:
        return self._either(lambda view: view.stat(path))

    def entries(self, path: str) -> dict[str, Json]:
        # Listing the bare directory succeeds.
        return self._either(lambda view: view.entries(path), confirm=True)

    def open(self, path: str) -> LocalFile | RemoteFile:
        return self._either(lambda view: view.open(path))

    def read(self, path: str, start: int | None, end: int | None) -> bytes:
        return self._either(lambda view: view.read(path, start, end))


View = Mounted | HostMount | Version
