"""`fluvial://NAMESPACE/DATASET[@VERSION]/PATH` for fsspec."""

# A reader that knows its order can name its next files with `trips.prefetch(names)`, which a cache on this machine then
# fetches.
#
# Removing files:
# - As everywhere in fsspec, `rm("q?.txt")` takes a pattern. `rm_file` takes an exact name.

from __future__ import annotations

import errno
import os
import posixpath
import shutil
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict
from datetime import UTC, datetime
from functools import partial
from glob import has_magic
from pathlib import Path
from typing import IO, Any

import fsspec
from fsspec.callbacks import DEFAULT_CALLBACK

from .._config import Config, Options
from .._kinds import DATASET
from .._util import Json, StrPath, compact
from .._versions import split_reference
from . import accesses, real_files, transactions
from .file import MAX_READAHEAD, BlockFile
from .latest import Latest
from .options import version_in
from .session import View, session
from .source import Source
from .view import MISSING, HostMount, Mounted, Version, as_os_errors, os_error
from .writing import AppendedFile, MountWriter, StagedFile, StagedText

PARALLEL_READS = 16

Readable = Mounted | HostMount | Version | Source


class FluvialFileSystem(fsspec.AbstractFileSystem):  # type: ignore[misc]
    """The files of all datasets. It takes the connection arguments of `Client`.

    It can be shared by threads, pickled, and used after a fork. `version` (also `root` or `version_id`), here or in a
    call, stands for `@VERSION` in the paths.
    """

    protocol = "fluvial"
    # Turn off fsspec's instance cache: instances are cheap, and a cached one would miss a change of
    # $FLUVIAL_KUBECONFIG.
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
        self._version = version_in(kwargs)
        super().__init__(**kwargs)
        self._options = Options.resolve(kubeconfig, context, server, token, token_file, ca_file)
        self._session = session(self._options)

    def __reduce__(self) -> tuple[Any, ...]:
        return _rebuild, (self._options, self._version)

    @property
    def transaction(self) -> transactions.Transaction:
        """A `with` block whose files are stored only if it succeeds. Other threads and processes are not part of it."""
        return transactions.Transaction(self)

    def start_transaction(self) -> transactions.Transaction:
        """Begins a transaction that lasts until `end_transaction`."""
        transaction = self.transaction
        transaction.start()
        return transaction

    @property
    def _intrans(self) -> bool:
        return transactions.current(self) is not None

    @_intrans.setter
    def _intrans(self, _: bool) -> None:
        """The flag is derived, but fsspec initializes it."""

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

    def _locate(self, path: str, options: Json | None = None) -> tuple[View, str]:
        namespace, named, inner = self._parse(path, options)
        return self._session.view(namespace, named), inner

    def _parse(self, path: str, options: Json | None) -> tuple[str, str, str]:
        """The namespace, the dataset as `NAME` or `NAME@REF`, and the path in it."""
        if len(parts := self._split(path)) < 2:
            raise OSError(errno.EISDIR, "a file's URL is fluvial://NAMESPACE/DATASET/PATH", path)
        if version := (options and version_in(options)) or self._version:
            name, named = split_reference(parts[1])
            if named not in (None, version):
                raise ValueError(f"{path} names version {named}, but the options name {version}: leave out one")
            parts[1] = f"{name}@{version}"
        return parts[0], parts[1], "/".join(parts[2:])

    def _read[T](self, path: str, options: Json | None, call: Callable[[Readable, str], T]) -> T:
        """Reads from the view that has the newest state of a path, and tells the runs that are being recorded."""
        namespace, named, inner = self._parse(path, options)
        view = self._session.view(namespace, named)
        used: Readable
        if isinstance(view, Latest):
            used, result = view.apply(inner, lambda one: (one, call(one, inner)))
        else:
            used, result = view, call(view, inner)
        if accesses.logs:
            name, ref = split_reference(named)
            if logs := accesses.readers(self._fleet_of(view), namespace, name, inner):
                access = accesses.Access("read", namespace, name, _root_of(view, used) or ref)
                for log in logs:
                    log.add(access)
        return result

    def _fleet_of(self, view: View) -> Config | None:
        """`None` for a volume, which is used without credentials."""
        return None if isinstance(view, Mounted) else self._session.hub.config

    def invalidate_cache(self, path: str | None = None) -> None:
        """Looks for new versions and mounts now, instead of within five seconds."""
        self._session.expire()

    def info(self, path: str, **kwargs: Any) -> Json:
        """The `name`, `type` and `size`, and a file's `mtime`. Symbolic links are followed."""
        if len(parts := self._split(path)) < 2:
            return {"name": "/".join(parts), "type": "directory", "size": 0}
        view, inner = self._locate(path, kwargs)
        return {"name": "/".join(parts), **view.stat(inner)}

    def exists(self, path: str, **kwargs: Any) -> bool:
        """Whether a path exists. Unlike in fsspec's default, a refusal or an outage raises instead of giving False."""
        return self._type(path, **kwargs) is not None

    def isdir(self, path: str) -> bool:
        """Whether a path is a directory. Errors are raised as by `exists`."""
        return self._type(path) == "directory"

    def isfile(self, path: str) -> bool:
        """Whether a path is a file. Errors are raised as by `exists`."""
        return self._type(path) == "file"

    def _type(self, path: str, **kwargs: Any) -> str | None:
        try:
            return str(self.info(path, **kwargs)["type"])
        except MISSING:
            return None

    def walk(
        self, path: str, maxdepth: int | None = None, topdown: bool = True, on_error: Any = None, **kwargs: Any
    ) -> Iterator[tuple[str, Any, Any]]:
        """Walks a directory tree.

        A directory that cannot be listed raises an error, also in `glob` and `find`, unless `on_error="omit"`.
        """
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
        info = self.info(path, **kwargs)
        found = [info] if info["type"] == "file" else list(self._children(info["name"], kwargs))
        found.sort(key=lambda one: one["name"])
        return found if detail else [one["name"] for one in found]

    def _children(self, path: str, options: Json) -> Iterator[Json]:
        if "/" not in path:
            with as_os_errors(f"fluvial://{path}"):
                items, _ = self._session.hub.collect(DATASET.collection(path) if path else "/api/v1/namespaces")
            for item in items:
                yield {"name": posixpath.join(path, item["metadata"]["name"]), "type": "directory", "size": 0}
            return
        view, inner = self._locate(path, options)
        for name, entry in view.entries(inner).items():
            # A link to a directory stays a link, so that a walk cannot loop.
            if entry["type"] == "link":
                with suppress(OSError):
                    if (target := view.stat(posixpath.join(inner, name)))["type"] == "file":
                        entry = target
            yield {"name": f"{path}/{name}", **entry}

    def modified(self, path: str) -> datetime:
        """When a file was last changed at its source."""
        return datetime.fromtimestamp(self.info(path).get("mtime", 0), UTC)

    def cat_file(self, path: str, start: int | None = None, end: int | None = None, **kwargs: Any) -> bytes:
        """A file's contents, or the slice `[start:end]` of them."""
        return self._read(path, kwargs, lambda view, inner: view.read(inner, start, end))

    def cat_ranges(
        self, paths: list[str], starts: Any, ends: Any, max_gap: None = None, on_error: str = "return", **kwargs: Any
    ) -> list[bytes | OSError]:
        """Reads many ranges in parallel."""

        def read(request: tuple[str, int | None, int | None]) -> bytes | OSError:
            try:
                return self.cat_file(*request, **kwargs)
            except OSError as error:
                if on_error == "raise":
                    raise
                return error

        starts, ends = (bound if isinstance(bound, list | tuple) else [bound] * len(paths) for bound in (starts, ends))
        with ThreadPoolExecutor(PARALLEL_READS) as threads:
            return list(threads.map(read, zip(paths, starts, ends, strict=True)))

    def cat(self, path: str | list[str], recursive: bool = False, on_error: str = "raise", **kwargs: Any) -> Any:
        """The contents of a file. For a list or a pattern, a dict of contents by path, which are read in parallel."""
        start, end = kwargs.pop("start", None), kwargs.pop("end", None)
        if version := version_in(kwargs):
            return _rebuild(self._options, version).cat(path, recursive, on_error, start=start, end=end)
        paths = self.expand_path(path, recursive=recursive)
        if not isinstance(path, list) and paths == [self._strip_protocol(path)]:
            return self.cat_file(paths[0], start, end)
        paths = [one for one in paths if not (recursive and self.isdir(one))]
        contents = self.cat_ranges(paths, start, end, on_error=on_error)
        pairs = zip(paths, contents, strict=True)
        return {name: data for name, data in pairs if on_error != "omit" or isinstance(data, bytes)}

    def get(self, rpath: Any, lpath: Any, *args: Any, **kwargs: Any) -> None:
        """Copies files to this machine."""
        # Use a file system that is pinned to the version, because fsspec would otherwise list the current one.
        fs = _rebuild(self._options, version) if (version := version_in(kwargs)) else self
        fsspec.AbstractFileSystem.get(fs, rpath, lpath, *args, **kwargs)

    def open(self, path: str, mode: str = "rb", *args: Any, **kwargs: Any) -> Any:
        """Opens a file. One that is written is stored when it is closed, unless an exception ends its `with` block."""
        if "b" in mode or mode.replace("t", "") == "r":
            return super().open(path, mode, *args, **kwargs)
        text = {key: kwargs.pop(key) for key in ("encoding", "errors", "newline") if key in kwargs}
        return StagedText(super().open(path, mode.replace("t", "") + "b", *args, **kwargs), **text)

    def _open(self, path: str, mode: str = "rb", autocommit: bool = True, **kwargs: Any) -> Any:
        if mode != "rb":
            return self._create(path, mode, autocommit, kwargs)
        file = self._read(path, kwargs, lambda view, inner: view.open(inner))
        version = version_in(kwargs) or self._version
        file.open_again = partial(_open_again, self._options, self._split(path), file.root or version)
        # This is how `blockcache::` opens a file.
        if kwargs.get("cache_type") == "none" and "size" in kwargs:
            return BlockFile(self, path, file, kwargs.get("block_size"))
        return file

    @contextmanager
    def as_file(self, path: str) -> Iterator[Path]:
        """A real file or directory to read within the `with` block. Memory maps stay valid afterwards.

        The block sees one version. The path is in a mount only if that is pinned to the version. Otherwise a directory
        is a private copy in `$TMPDIR`, and so is a file, unless this machine's agent has it.
        """
        with ExitStack() as stack:

            def provide(view: Readable, inner: str) -> Path:
                view = view.steadiest() if isinstance(view, HostMount) else view
                if isinstance(view, Mounted) and view.is_pinned:
                    view.stat(inner)
                    return view.directory / inner
                # Keep the file's name, because loaders choose the format by the extension.
                local = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="fluvial-")), self._split(path)[-1])
                real_files.provide(view, inner, local, stack)
                return local

            yield self._read(path, None, provide)

    def _writer(self, path: str, options: Json | None = None) -> tuple[MountWriter | Source, str]:
        namespace, named, inner = self._parse(path, options)
        view = self._session.view(namespace, named)
        changed = partial(accesses.note_write, self._fleet_of(view), accesses.Access("mount", namespace, named))
        if isinstance(view, Mounted):
            return MountWriter(view.directory, changed), inner
        if not isinstance(view, Latest):
            raise OSError(errno.EROFS, "a version never changes: write to the dataset without naming one", path)
        mount = view.base.current() if isinstance(view.base, HostMount) and view.base.is_live else None
        if isinstance(mount, Mounted) and _may_write(mount.directory, inner):
            return MountWriter(mount.directory, changed), inner
        return view.source, inner

    def _create(self, path: str, mode: str, autocommit: bool, options: Json) -> Any:
        if mode.replace("+", "", 1) not in ("wb", "xb", "ab", "rb"):
            raise ValueError(f"invalid mode: {mode!r}")
        batch = transactions.current(self)
        writer, inner = self._writer(path, options)
        if isinstance(writer, Source):
            writer.check_writable()
        if "x" in mode and self.exists(path):
            raise os_error(errno.EEXIST, path)
        if isinstance(writer, MountWriter) and autocommit and mode == "ab":
            # Only the new bytes are staged, so that a long log is not copied, and other programs may append too.
            return AppendedFile(path, partial(writer.append, inner), self.size(path) if self.exists(path) else 0)

        def store(contents: IO[bytes]) -> None:
            # Choose the writer again: the mount may have ended meanwhile, and the file would land in its bare
            # directory.
            self._writer(path)[0].put(inner, contents, "x" in mode)

        with ExitStack() as unless_complete:
            if isinstance(writer, MountWriter) and autocommit:
                file: StagedFile = unless_complete.enter_context(writer.create(inner, path, mode))
            else:
                file = unless_complete.enter_context(StagedFile(path, mode, store, autocommit))
            earlier = [one for one in batch.waiting() if one.path == path] if batch else []
            if mode[0] in "ar" and not any(one.copy_to(file) for one in reversed(earlier)):
                try:
                    old = writer.open(inner) if isinstance(writer, Source) else self.open(path)
                except FileNotFoundError:
                    if mode[0] == "r":
                        raise
                else:
                    with old:
                        shutil.copyfileobj(old, file, MAX_READAHEAD)
            file.seek(0, os.SEEK_END if mode[0] == "a" else os.SEEK_SET)
            unless_complete.pop_all()
        if batch and not autocommit and not batch.add(file):
            file.store_on_close()
        return file

    def put_file(
        self, lpath: str, rpath: str, callback: Any = DEFAULT_CALLBACK, mode: str = "overwrite", **kwargs: Any
    ) -> None:
        """Copies a local file into a writable dataset."""
        writer, inner = self._writer(rpath, kwargs)
        if os.path.isdir(lpath):
            writer.make_directory(inner)
            return
        with open(lpath, "rb") as file:
            callback.set_size(size := os.fstat(file.fileno()).st_size)
            if isinstance(writer, Source) and not self._intrans:
                writer.put(inner, file, mode == "create")
            else:
                with self.open(rpath, "xb" if mode == "create" else "wb") as copy:
                    shutil.copyfileobj(file, copy, MAX_READAHEAD)
            callback.relative_update(size)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        """Creates a directory and its parents."""
        writer, inner = self._writer(path)
        if not exist_ok and self.exists(path):
            raise os_error(errno.EEXIST, path)
        writer.make_directory(inner)

    def mkdir(self, path: str, create_parents: bool = True, **kwargs: Any) -> None:
        """Creates a directory."""
        if not create_parents:
            self.info(self._parent(path))
        self.makedirs(path)

    def rmdir(self, path: str) -> None:
        """Removes an empty directory."""
        if self.isfile(path):
            raise os_error(errno.ENOTDIR, path)
        self.rm_file(path)

    def _is_link(self, path: str) -> bool:
        writer, inner = self._writer(path)
        return writer.is_link(inner)

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        """Removes files, and with `recursive` directories. A link is removed itself, and never what it points to."""
        if isinstance(path, str) and not has_magic(path) and self._is_link(path):
            self.rm_file(path)
            return
        paths = self.expand_path(path, recursive=recursive, maxdepth=maxdepth)
        parents = {posixpath.dirname(one) for one in paths}
        links = tuple(f"{one}/" for one in paths if one in parents and self._is_link(one))
        for one in reversed(paths):
            if not one.startswith(links):
                self.rm_file(one)

    def rm_file(self, path: str) -> None:
        """Removes a file, or a directory that a recursive `rm` has emptied."""
        writer, inner = self._writer(path)
        writer.remove(inner)

    def mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any) -> None:
        """Renames within a source if it can, and otherwise copies and removes."""
        if self._intrans:
            raise NotImplementedError("a transaction holds only new files: move files before or after it")
        is_plain = isinstance(path1, str) and isinstance(path2, str) and not (has_magic(path1) or maxdepth)
        if is_plain and self._split(path1)[:2] == self._split(path2)[:2]:
            self._writer(path1, kwargs)
            is_into = path2.endswith("/") or self.isdir(path2)
            target = posixpath.join(path2, self._split(path1)[-1]) if is_into else path2
            # A move into a directory follows fsspec's rules for final slashes, and merges with what is there.
            merges = is_into and (path1.endswith("/") or self.isdir(target) or (self.isdir(path1) and not recursive))
            if not merges:
                self._move(path1, target)
                return
        super().mv(path1, path2, recursive=recursive, maxdepth=maxdepth, **kwargs)

    def _move(self, path: str, to: str) -> None:
        """Renames an entry. Where the source cannot do that in one step, it is moved piece by piece."""
        (writer, inner), (_, target) = self._writer(path), self._locate(to)
        try:
            writer.rename(inner, target)
        except OSError as error:
            if error.errno != errno.EXDEV or (writer.is_link(inner) and not self.isfile(path)):
                raise
            if f"{target}/".startswith(f"{inner}/"):
                raise OSError(errno.EINVAL, "a directory cannot be moved into itself", path) from None
            if self.isdir(path):
                self.makedirs(to, exist_ok=True)
                for name in self.ls(path, detail=False):
                    self._move(name, posixpath.join(to, posixpath.basename(name)))
            else:
                self.cp_file(path, to)
            self.rm_file(path)

    def cp_file(self, path1: str, path2: str, **kwargs: Any) -> None:
        """Copies a file into a writable dataset."""
        if self._split(path1) == self._split(path2) and not version_in(kwargs):
            raise shutil.SameFileError(f"{path1} would be copied onto itself")
        if self._type(path1, **kwargs) == "directory":
            self.makedirs(path2, exist_ok=True)
            return
        with self.open(path1, **kwargs) as source, self.open(path2, "wb") as target:
            shutil.copyfileobj(source, target, MAX_READAHEAD)


def _root_of(view: View, used: Readable) -> str | None:
    """The root hash of the version that was read from `used`, a part of `view`. A volume does not tell it."""
    if isinstance(view, Latest):
        return view.root_of(used)
    if isinstance(view, HostMount):
        return view.version.root
    return view.root if isinstance(view, Version) else None


def _may_write(mount: Path, path: str) -> bool:
    """Whether the owners and modes in a mount let this user write there."""
    return os.access(mount, os.W_OK) or any(os.access(mount / above, os.W_OK) for above in Path(path).parents)


def _open_again(options: Options, parts: list[str], version: str | None) -> Any:
    name = f"{split_reference(parts[1])[0]}@{version}" if version else parts[1]
    return _rebuild(options).open("/".join([parts[0], name, *parts[2:]]))


def _raise_unless_missing(error: OSError) -> None:
    if not isinstance(error, MISSING):
        raise error


def _rebuild(options: Options, version: str | None = None) -> FluvialFileSystem:
    return FluvialFileSystem(**compact(**asdict(options), version=version))


# The package's entry point registers the same for programs that do not import this package.
fsspec.register_implementation("fluvial", FluvialFileSystem, clobber=True)
