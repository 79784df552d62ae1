"""The ways to see a dataset's files. Paths here are relative to the dataset, and errors are `OSError`s."""

from __future__ import annotations

import errno
import functools
import io
import json
import os
import posixpath
import stat
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path

from .. import _host
from .._kinds import DATASET
from .._sync.transport import Transport
from .._util import Json
from ..errors import ApiError, VersionGone
from .agent import Agent, RefusedError
from .file import LocalFile, MountedFile, RemoteFile, Reread, Unchanged, raise_if_changed
from .short_circuit import ShortCircuit
from .writing import TEMPORARY_PREFIX

MAX_LINKS = 40
MAX_CACHED_ENTRIES = 200_000
PAGE_SIZE = 10_000
# An agent takes requests of up to 32 KiB, and all the names of a request or none.
MAX_NAMES_BYTES, MAX_NAMES = 24 << 10, 256
MISSING = (FileNotFoundError, NotADirectoryError)

_BY_CODE = {400: errno.EINVAL, 401: errno.EACCES, 403: errno.EACCES, 404: errno.ENOENT}
_BY_REASON = {
    "AlreadyExists": errno.EEXIST,
    "CrossDevice": errno.EXDEV,
    "IsADirectory": errno.EISDIR,
    "NoSpace": errno.ENOSPC,
    "NotADirectory": errno.ENOTDIR,
    "NotEmpty": errno.ENOTEMPTY,
    "ReadOnly": errno.EROFS,
}


def os_error(number: int, path: str) -> OSError:
    return OSError(number, os.strerror(number), path)


@contextmanager
def as_os_errors(path: str) -> Iterator[None]:
    """Converts API errors to `OSError`s such as `FileNotFoundError`, which libraries that read files expect."""
    try:
        yield
    except ApiError as error:
        if isinstance(error, OSError):
            raise
        number = _BY_REASON.get(error.reason) or _BY_CODE.get(error.code, errno.EIO)
        raise OSError(number, str(error), path) from error


def read_slice(file: LocalFile | RemoteFile, start: int | None, end: int | None) -> bytes:
    with file:
        start, end, _ = slice(start, end).indices(file.size)
        file.seek(start)
        return file.read(max(0, end - start))


def _in_requests(paths: list[str]) -> Iterator[list[str]]:
    """Splits paths into lists that each fit one request to an agent."""
    batch, size = list[str](), 0
    for path in paths:
        length = len(json.dumps(path)) + 2
        if batch and (len(batch) == MAX_NAMES or size + length > MAX_NAMES_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(path)
        size += length
    if batch:
        yield batch


def _named(descriptor: int, name: str) -> io.FileIO:
    """Wraps a descriptor in a file with a `name`, which `tarfile` and others expect to be text."""
    file = io.FileIO(descriptor)
    file.name = name
    return file


def _described(found: os.stat_result) -> Json:
    if stat.S_ISDIR(found.st_mode):
        return {"type": "directory", "size": 0}
    entry = {"type": "file", "size": found.st_size, "mtime": found.st_mtime}
    return entry | {"executable": True} if found.st_mode & stat.S_IXUSR else entry


class Mounted:
    """A mount on this machine. Opening a file in its `cache` saves the round trip to the mount process."""

    def __init__(
        self,
        directory: Path,
        cache: ShortCircuit | None = None,
        *,
        is_pinned: bool = False,
        version: Version | None = None,
    ) -> None:
        """The `version` is asked why a read has failed. A pod's volume has none."""
        self.directory, self.cache, self._version = directory, cache, version
        # Whether it stays at one version.
        self.is_pinned = is_pinned

    def is_writable(self) -> bool:
        return not os.statvfs(self.directory).f_flag & os.ST_RDONLY

    def real_path(self, path: str) -> str:
        real = os.path.relpath(os.path.realpath(self._inside(path)), os.path.realpath(self.directory))
        return "" if real == "." else real

    def _inside(self, path: str) -> str:
        """The path on this machine, unless a link leads it out of the dataset."""
        local = f"{self.directory}/{path}"
        if not Path(os.path.realpath(local)).is_relative_to(os.path.realpath(self.directory)):
            raise os_error(errno.ENOENT, local)
        return local

    def stat(self, path: str) -> Json:
        return _described(os.stat(self._inside(path)))

    def entries(self, path: str) -> dict[str, Json]:
        found: dict[str, Json] = {}
        with os.scandir(self._inside(path)) as entries:
            for entry in entries:
                if entry.name.startswith(TEMPORARY_PREFIX) and not self.cache:
                    continue
                # In a writable mount an entry may be gone by now.
                with suppress(FileNotFoundError):
                    found[entry.name] = (
                        {"type": "link", "size": 0, "destination": os.readlink(entry)}
                        if entry.is_symlink()
                        else _described(entry.stat())
                    )
        return found

    def open(self, path: str) -> LocalFile:
        if cached := self.cache and self.cache.open(path):
            return LocalFile(_named(cached[1], f"{self.directory}/{path}"))
        try:
            return MountedFile(self._inside(path), self._reread(path))
        except OSError as error:
            raise_if_changed(error, self._reread(path), 0, 1)
            raise

    def _reread(self, path: str) -> Reread | None:
        return functools.partial(self._version.read, path) if self._version else None

    def read(self, path: str, start: int | None, end: int | None) -> bytes:
        if start is None and end is None:
            if self.cache and (data := self.cache.read(path)) is not None:
                return data
            try:
                with io.FileIO(self._inside(path)) as file:
                    return file.readall()
            except OSError as error:
                raise_if_changed(error, self._reread(path), None, None)
                raise
        return read_slice(self.open(path), start, end)


class Tree(ABC):
    """A file tree whose directories are listed through the hub."""

    def __init__(self, hub: Transport, namespace: str, name: str) -> None:
        self._hub, self._url = hub, f"fluvial://{namespace}/{name}"
        self._api = DATASET.path(namespace, name.partition("@")[0])

    def stat(self, path: str) -> Json:
        return self._resolve(path)[1]

    def real_path(self, path: str) -> str:
        return self._resolve(path)[0]

    def entries(self, path: str) -> dict[str, Json]:
        path, after, found = self._resolve(path)[0], None, dict[str, Json]()
        while True:
            page = self._tree(path, after=after)
            found |= {item["name"]: self._entry(posixpath.join(path, item["name"]), item) for item in page["items"]}
            if not (after := page["next"]):
                return found

    @abstractmethod
    def _tree(self, path: str, **query: object) -> Json:
        """A page of a directory, or with `stat` one entry."""

    def _entry(self, path: str, item: Json) -> Json:
        entry = {"type": item["type"], "size": item.get("size", 0)}
        if item["type"] == "symlink":
            entry |= {"type": "link", "destination": item["target"]}
        if item.get("mtime"):
            seconds, _, fraction = item["mtime"].removesuffix("Z").partition(".")
            entry["mtime"] = datetime.fromisoformat(f"{seconds}+00:00").timestamp() + float(f"0.{fraction}")
        if item["type"] == "file" and int(item.get("mode", "0"), 8) & stat.S_IXUSR:
            entry["executable"] = True
        if tag := item.get("tag"):
            entry["tag"] = tag
        return entry

    def _lstat(self, path: str) -> Json:
        return self._entry(path, self._tree(path, stat=True)["items"][0])

    def _file(self, path: str) -> tuple[str, Json]:
        target, entry = self._resolve(path)
        if entry["type"] != "file":
            raise os_error(errno.EISDIR, f"{self._url}/{path}")
        return target, entry

    def _resolve(self, path: str) -> tuple[str, Json]:
        """Follows symbolic links, as a mount would, but never out of the dataset."""
        with suppress(FileNotFoundError, NotADirectoryError):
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


class Version(Tree):
    """One version of a dataset. It never changes, so its listings can be kept."""

    def __init__(
        self, hub: Transport, agents: Callable[[], Sequence[Agent]], namespace: str, name: str, root: str
    ) -> None:
        super().__init__(hub, namespace, name)
        # A function, because agents are looked up for each read: an open file may outlive their access keys.
        self._agents, self.root = agents, root
        # Returns the dataset's current version, or `None` if the user asked for this particular version.
        self.successor: Callable[[], Version | None] = lambda: None
        self._entries: dict[str, Json] = {}
        self.cache = ShortCircuit(agents, root)

    def open(self, path: str, fetch: bool = False) -> LocalFile | RemoteFile:
        url = f"{self._url}/{path}"
        file: LocalFile | RemoteFile
        # With `fetch`, the agent opens the file in a way that keeps even root from writing to it.
        if not fetch and (cached := self.cache.open(path)):
            file = LocalFile(_named(cached[1], url))
        else:
            if not (opened := self._descriptor(path, fetch)):
                target, entry = self._file(path)
                opened = (target != path and self._descriptor(target, fetch)) or (entry["size"], None)
                path = target
            size, descriptor = opened
            if descriptor is None:
                file = RemoteFile(size, functools.partial(self._range, path), functools.partial(self._range_into, path))
            else:
                file = LocalFile(Unchanged(descriptor, url))
        file.root = self.root
        return file

    def read(self, path: str, start: int | None, end: int | None) -> bytes:
        if start is None and end is None:
            if (data := self.cache.read(path)) is not None:
                return data
            # Try to read the whole file in one round trip, which matters for a training loop.
            _, descriptor = self._descriptor(path, False) or (0, None)
            if descriptor is not None:
                with Unchanged(descriptor, f"{self._url}/{path}") as file:
                    return file.readall()
            try:
                return self._get(path, {})
            except OSError as error:
                # The path may be a link, a directory or missing. Opening it below finds out which.
                if error.errno not in (errno.ENOENT, errno.EINVAL):
                    raise
        return read_slice(self.open(path), start, end)

    def prefetch(self, paths: list[str]) -> int:
        """Names the next files to this machine's agent, and returns how many of the first ones it has accepted."""
        accepted = 0
        for batch in _in_requests(paths):
            if not any(agent.prefetch(self.root, batch) for agent in self._agents()):
                break
            accepted += len(batch)
        return accepted

    def _descriptor(self, path: str, fetch: bool) -> tuple[int, int | None] | None:
        for agent in self._agents():
            if opened := agent.open(self.root, path, fetch):
                return opened
        return None

    def _get(self, path: str, headers: dict[str, str]) -> bytes:
        query = {"path": path, "root": self.root}
        for agent in self._agents():
            try:
                if (data := agent.read(self.root, path, headers)) is not None:
                    return data
            except RefusedError:
                # The hub asks this agent first, and then only those that may still have the right bytes.
                query["cluster"] = agent.cluster
                break
        with as_os_errors(f"{self._url}/{path}"):
            return self._hub.send("GET", f"{self._api}/file", query=query, headers=headers).content

    def _range(self, path: str, start: int, end: int) -> bytes:
        try:
            data = self._get(path, {"Range": f"bytes={start}-{end - 1}"})
        except VersionGone:
            # The version is gone. Read on from the current version if this file is unchanged there.
            if (newer := self.successor()) and newer.root != self.root and newer.stat(path) == self.stat(path):
                return newer._range(path, start, end)
            raise
        if len(data) != end - start:
            raise OSError(errno.EIO, f"asked for {end - start} bytes and got {len(data)}", f"{self._url}/{path}")
        return data

    def _range_into(self, path: str, start: int, buffer: memoryview) -> bool:
        with suppress(RefusedError):
            return any(agent.read_into(self.root, path, start, buffer) for agent in self._agents())
        return False

    def _tree(self, path: str, **query: object) -> Json:
        with as_os_errors(f"{self._url}/{path}"):
            return self._hub.request("GET", f"{self._api}/tree", path=path, root=self.root, limit=PAGE_SIZE, **query)

    def _entry(self, path: str, item: Json) -> Json:
        entry = super()._entry(path, item)
        if len(self._entries) >= MAX_CACHED_ENTRIES:
            self._entries = {}
        self._entries[path] = entry
        return entry

    def _lstat(self, path: str) -> Json:
        return self._entries.get(path) or super()._lstat(path)


class HostMount:
    """A DatasetMount, which may end at any time. From then on the dataset's `version` is read instead."""

    def __init__(self, mount: Mounted, uid: str, version: Version) -> None:
        self._mount, self._uid, self.version = mount, uid, version
        # A writable mount shows the sources instead of a version.
        self.is_live = mount.cache is None

    def current(self) -> Mounted | Version:
        return self._mount if _host.is_mounted(self._uid) else self.version

    def steadiest(self) -> Mounted | Version:
        """Like `current`, but the version in place of a mount that may switch to the next one."""
        return self.current() if self.is_live or self._mount.is_pinned else self.version

    def _either[T](self, call: Callable[[Mounted | Version], T], confirm: bool = False) -> T:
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
        # Listing the bare directory of an ended mount would succeed, so confirm that it is still mounted.
        return self._either(lambda view: view.entries(path), confirm=True)

    def open(self, path: str) -> LocalFile | RemoteFile:
        return self._either(lambda view: view.open(path))

    def read(self, path: str, start: int | None, end: int | None) -> bytes:
        return self._either(lambda view: view.read(path, start, end))
