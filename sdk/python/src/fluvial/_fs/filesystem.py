"""`fluvial://NAMESPACE/DATASET/PATH` for fsspec."""

from __future__ import annotations

import errno
import os
import posixpath
import shutil
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import asdict
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import fsspec

from .._config import Options
from .._kinds import DATASET
from .._util import Json, StrPath, compact
from .file import MAX_READAHEAD, LocalFile
from .session import session
from .view import HostMount, Mounted, Version, View, as_os_errors

PARALLEL_READS = 16
MISSING = (FileNotFoundError, NotADirectoryError)


class FluvialFileSystem(fsspec.AbstractFileSystem):  # type: ignore[misc]
    """The files of all datasets. It takes the connection arguments of `Client`.

    It can be shared by threads, pickled, and used after a fork. Writing needs a writable mount on this machine.
    """

    protocol = "fluvial"
    # Instances are cheap, and a cached one would miss a change of $FLUVIAL_KUBECONFIG.
    cachable = False

    def __init__(
        self,
        kubeconfig: StrPath | None = None,
        *,
        context: str | None = None,
        server: str | None = None,
        token: str | None = None,
        token_file: StrPath | None = None,
        ca_file: StrPath | None = None,
        **kwargs: Any,
    ) -> None:
        super().__init__(**kwargs)
        self._options = Options.resolve(kubeconfig, context, server, token, token_file, ca_file)
        self._session = session(self._options)

    def __reduce__(self) -> tuple[Any, ...]:
        return _rebuild, (self._options,)

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        return os.fspath(path).removeprefix("fluvial://").strip("/")

    def _split(self, path: str) -> list[str]:
        parts = os.fspath(path).removeprefix("fluvial://").split("/")
        if "" in parts or "." in parts:
            parts = [part for part in parts if part not in ("", ".")]
        if ".." in parts:
            raise OSError(errno.EINVAL, "a path must not contain '..'", path)
        return parts

    def _locate(self, path: str) -> tuple[View, str]:
        if len(parts := self._split(path)) < 2:
            raise OSError(errno.EISDIR, "a file's URL is fluvial://NAMESPACE/DATASET/PATH", path)
        return self._session.view(parts[0], parts[1]), "/".join(parts[2:])

    def _locate_now(self, path: str) -> tuple[Mounted | Version, str]:
        """For callers that use a mount's directory themselves."""
        view, inner = self._locate(path)
        return view.current() if isinstance(view, HostMount) else view, inner

    def invalidate_cache(self, path: str | None = None) -> None:
        """Looks for new versions and mounts now, instead of within five seconds."""
        self._session.expire()

    def info(self, path: str, **kwargs: Any) -> Json:
        """The `name`, `type` and `size`, and a file's `mtime`. Symbolic links are followed."""
        if len(parts := self._split(path)) < 2:
            return {"name": "/".join(parts), "type": "directory", "size": 0}
        view, inner = self._locate(path)
        return {"name": "/".join(parts), **view.stat(inner)}

    def exists(self, path: str, **kwargs: Any) -> bool:
        """Unlike fsspec's default, this does not pass off a refusal or an outage as a missing file."""
        return self._type(path) is not None

    def isdir(self, path: str) -> bool:
        """Whether it is a directory. Errors are raised as by `exists`."""
        return self._type(path) == "directory"

    def isfile(self, path: str) -> bool:
        """Whether it is a file. Errors are raised as by `exists`."""
        return self._type(path) == "file"

    def _type(self, path: str) -> str | None:
        try:
            return str(self.info(path)["type"])
        except MISSING:
            return None

    def walk(
        self, path: str, maxdepth: int | None = None, topdown: bool = True, on_error: Any = None, **kwargs: Any
    ) -> Iterator[tuple[str, Any, Any]]:
        """A directory that cannot be listed is an error, also for `glob` and `find`, unless `on_error="omit"`."""
        # One level at a time: fsspec drops `on_error` when it descends.
        level = 1 if maxdepth is None else min(maxdepth, 1)
        for top, directories, files in super().walk(path, level, on_error=on_error or _raise_unless_missing, **kwargs):
            if topdown:
                yield top, directories, files
            for name in directories if maxdepth != 1 else ():
                yield from self.walk(posixpath.join(top, name), maxdepth and maxdepth - 1, topdown, on_error, **kwargs)
            if not topdown:
                yield top, directories, files

    def ls(self, path: str, detail: bool = True, **kwargs: Any) -> list[Any]:
        """The namespaces, the datasets of a namespace, or the entries of a directory."""
        info = self.info(path)
        found = [info] if info["type"] == "file" else sorted(self._children(info["name"]), key=lambda one: one["name"])
        return found if detail else [one["name"] for one in found]

    def _children(self, path: str) -> Iterator[Json]:
        if "/" not in path:
            with as_os_errors(f"fluvial://{path}"):
                items, _ = self._session.hub.collect(DATASET.collection(path) if path else "/api/v1/namespaces")
            for item in items:
                yield {"name": posixpath.join(path, item["metadata"]["name"]), "type": "directory", "size": 0}
            return
        view, inner = self._locate(path)
        for name, entry in view.entries(inner).items():
            # A link to a directory stays a link, so that a walk cannot loop.
            if entry["type"] == "link":
                with suppress(OSError):
                    if (target := view.stat(posixpath.join(inner, name)))["type"] == "file":
                        entry = target
            yield {"name": f"{path}/{name}", **entry}

    def modified(self, path: str) -> datetime:
        """When a file was last changed at its source."""
        return datetime.fromtimestamp(self.info(path).get("mtime", 0), timezone.utc)

    def cat_file(self, path: str, start: int | None = None, end: int | None = None, **kwargs: Any) -> bytes:
        """A file's contents, or the slice `[start:end]` of them."""
        view, inner = self._locate(path)
        return view.read(inner, start, end)

    def cat_ranges(
        self, paths: list[str], starts: Any, ends: Any, max_gap: None = None, on_error: str = "return", **kwargs: Any
    ) -> list[bytes | OSError]:
        """Reads many ranges in parallel."""

        def read(request: tuple[str, int | None, int | None]) -> bytes | OSError:
            try:
                return self.cat_file(*request)
            except OSError as error:
                if on_error == "raise":
                    raise
                return error

        starts, ends = (bound if isinstance(bound, list | tuple) else [bound] * len(paths) for bound in (starts, ends))
        with ThreadPoolExecutor(PARALLEL_READS) as threads:
            return list(threads.map(read, zip(paths, starts, ends, strict=True)))

    def cat(self, path: str | list[str], recursive: bool = False, on_error: str = "raise", **kwargs: Any) -> Any:
        """The contents of a file, or by path those of a list or pattern, which are read in parallel."""
        paths = self.expand_path(path, recursive=recursive)
        if not isinstance(path, list) and paths == [self._strip_protocol(path)]:
            return self.cat_file(paths[0], **kwargs)
        paths = [one for one in paths if not (recursive and self.isdir(one))]
        contents = self.cat_ranges(paths, kwargs.get("start"), kwargs.get("end"), on_error=on_error)
        pairs = zip(paths, contents, strict=True)
        return {name: data for name, data in pairs if on_error != "omit" or isinstance(data, bytes)}

    def _open(self, path: str, mode: str = "rb", autocommit: bool = True, **kwargs: Any) -> Any:
        if mode != "rb":
            if not autocommit:
                raise NotImplementedError("datasets have no transactions")
            local = self._writable(path)
            # Writers that are used to object stores create no directories.
            local.parent.mkdir(parents=True, exist_ok=True)
            return local.open(mode)
        view, inner = self._locate(path)
        return view.open(inner)

    @contextmanager
    def as_file(self, path: str) -> Iterator[Path]:
        """A real file to read within the `with` block. Memory maps of it stay valid afterwards.

        It is the file in a mount or in the cache of this machine's agent. Without those it is a temporary download.
        """
        view, inner = self._locate_now(path)
        if isinstance(view, Mounted):
            with view.open(inner):
                yield view.directory / inner
            return
        with view.open(inner, fetch=True) as file, tempfile.TemporaryDirectory(prefix="fluvial-") as directory:
            # It keeps its name, because loaders go by the extension.
            local = Path(directory, posixpath.basename(inner))
            if isinstance(file, LocalFile) and os.access(held := f"/proc/{os.getpid()}/fd/{file.fileno()}", os.R_OK):
                local.symlink_to(held)
            else:
                buffer = memoryview(bytearray(min(file.size, 2 * MAX_READAHEAD)))
                with local.open("wb") as copy:
                    while length := file.readinto(buffer):
                        copy.write(buffer[:length])
            yield local

    def _writable(self, path: str) -> Path:
        view, inner = self._locate_now(path)
        # After an unmount the directory is still there, and would swallow the write.
        if not isinstance(view, Mounted) or not view.directory.is_mount():
            raise OSError(errno.EROFS, "writing needs a writable dataset that is mounted on this machine", path)
        return view.directory / inner

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        """Creates a directory and its parents."""
        self._writable(path).mkdir(parents=True, exist_ok=exist_ok)

    def mkdir(self, path: str, create_parents: bool = True, **kwargs: Any) -> None:
        """Creates a directory."""
        self._writable(path).mkdir(parents=create_parents)

    def rmdir(self, path: str) -> None:
        """Removes an empty directory."""
        self._writable(path).rmdir()

    def rm_file(self, path: str) -> None:
        """Removes a file, or a directory that a recursive `rm` has emptied."""
        local = self._writable(path)
        if local.is_dir() and not local.is_symlink():
            local.rmdir()
        else:
            local.unlink()

    def cp_file(self, path1: str, path2: str, **kwargs: Any) -> None:
        """Copies a file into a writable dataset."""
        if self._split(path1) == self._split(path2):
            raise shutil.SameFileError(f"{path1} would be copied onto itself")
        if self.isdir(path1):
            self.makedirs(path2, exist_ok=True)
            return
        with self.open(path1) as source, self.open(path2, "wb") as target:
            shutil.copyfileobj(source, target, MAX_READAHEAD)


def _raise_unless_missing(error: OSError) -> None:
    if not isinstance(error, MISSING):
        raise error


def _rebuild(options: Options) -> FluvialFileSystem:
    return FluvialFileSystem(**compact(**asdict(options)))


# The entry point does the same for programs that do not import this package.
fsspec.register_implementation("fluvial", FluvialFileSystem, clobber=True)
