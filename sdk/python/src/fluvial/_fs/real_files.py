"""Turns a part of a dataset into real files, for `as_file`.

A directory holds only copies, so that programs which pack it or copy it get the contents. A single file may be a link
to a file that this process holds open, if nothing can be written through that link.

The files never change afterwards, and all show the dataset at one moment.
"""

from __future__ import annotations

import os
import posixpath
import shutil
import sys
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO

from .._util import Json, callers_level
from ..errors import FluvialWarning, SourceChanged
from .file import MAX_READAHEAD, LocalFile, RemoteFile, Unchanged
from .source import Source
from .view import MISSING, Mounted, Version

# A file of up to this size is copied if its link cannot be resolved to a path.
MAX_COPIED_BYTES = 1 << 20
# The request with which Linux makes one file share the blocks of another.
FICLONE = 0x40049409
# How often the files that have changed during a copy are copied again.
MAX_ROUNDS = 8

type Files = Mounted | Source | Version


def provide(view: Files, path: str, local: Path, held: ExitStack) -> None:
    """Recreates a file or directory at `local`. It stays valid until `held` is closed."""
    if isinstance(view, Version):
        for name, entry in _walk(view, path, view.stat(path)):
            _create(view, name, entry, _place(name, path, local), held if name == path else None)
        return
    _snapshot(view, path, local, held)
    if isinstance(view, Mounted) and view.is_writable():
        held.callback(_warn_if_written, local, _stamps(local))


def _place(name: str, top: str, local: Path) -> Path:
    return local / posixpath.relpath(f"/{name}", f"/{top}")


def _snapshot(view: Mounted | Source, path: str, local: Path, held: ExitStack) -> None:
    """Copies files that may change meanwhile, until a listing finds them all as they were copied."""
    copied: dict[str, Json] = {}
    for _ in range(MAX_ROUNDS + 1):
        top = view.stat(path)
        # A file that is removed or replaced under the copy shows in the next listing.
        with suppress(*MISSING, SourceChanged):
            listed = dict(_walk(view, path, top))
            if listed == copied:
                return
            for name in [name for name in reversed(copied) if copied[name] != listed.get(name)]:
                _remove(_place(name, path, local))
                del copied[name]
            for name, entry in listed.items():
                if name not in copied:
                    _remove(target := _place(name, path, local))
                    _create(view, name, entry, target, held if name == path else None)
                    copied[name] = entry
    message = f"{local.name!r} changes faster than it can be copied: pause its writers, or read a version with at()"
    raise SourceChanged(message, "SourceChanged", 409)


def _remove(local: Path) -> None:
    if local.is_dir():
        shutil.rmtree(local)
    else:
        local.unlink(missing_ok=True)


def _stamps(local: Path) -> set[tuple[Path, int]]:
    return {(path, path.lstat().st_mtime_ns) for path in (local, *local.rglob("*")) if path.is_file()}


def _warn_if_written(local: Path, stamps: set[tuple[Path, int]]) -> None:
    if _stamps(local) - stamps:
        message = "as_file() gave a private copy, so what was written to it is lost: write below the dataset's path()"
        warnings.warn(message, FluvialWarning, stacklevel=callers_level())


def _walk(view: Files, path: str, entry: Json, above: tuple[str, ...] = ()) -> Iterator[tuple[str, Json]]:
    """The entry at `path` and all below it, parents first. Links are followed, and left out if they lead nowhere."""
    yield path, entry
    # A link to one of its own ancestors becomes an empty directory, which avoids a loop.
    if entry["type"] != "directory" or (real := view.real_path(path)) in above:
        return
    for name, child in view.entries(real).items():
        below = posixpath.join(path, name)
        if child["type"] == "link":
            try:
                child = view.stat(below)
            except MISSING:
                continue
        yield from _walk(view, below, child, (*above, real))


def _create(view: Files, path: str, entry: Json, local: Path, held: ExitStack | None) -> None:
    """Creates one entry. With `held`, a file is linked instead of copied if that is safe."""
    if entry["type"] == "directory":
        local.mkdir()
        return
    with ExitStack() as opened:
        file = view.open(path, fetch=True) if isinstance(view, Version) else view.open(path)
        opened.enter_context(file)
        may_change = isinstance(view, Mounted) and view.is_writable()
        if held and not may_change and isinstance(file, LocalFile) and (link := _protected_link(file)):
            local.symlink_to(link)
            held.push(opened.pop_all())
            if isinstance(raw := file.raw, Unchanged):
                # This may be the source's own file, which nothing keeps from being rewritten in place.
                held.push(lambda failure, *_: None if failure else raw.check())
            return
        local.touch(0o777 if entry.get("executable") else 0o666)
        with local.open("wb") as copy:
            _copy(file, copy)
    if "mtime" in entry:
        os.utime(local, (entry["mtime"], entry["mtime"]))


def _protected_link(file: LocalFile) -> str | None:
    """A path through which this process can read the open file, but not write to it."""
    link = f"/proc/{os.getpid()}/fd/{file.fileno()}"
    is_protected = os.access(link, os.R_OK) and not os.access(link, os.W_OK)
    # A file on the agent's read-only mount has no real path, which some programs need.
    return link if is_protected and (file.size > MAX_COPIED_BYTES or os.path.isfile(os.path.realpath(link))) else None


def _copy(file: LocalFile | RemoteFile, copy: IO[bytes]) -> None:
    if isinstance(file, LocalFile):
        copy.seek(file.seek(_copy_in_kernel(file.fileno(), copy.fileno(), file.size)))
    # This reads at least once, and so notices if a source's own file has changed meanwhile.
    buffer = memoryview(bytearray(min(max(file.size - file.tell(), 1), 2 * MAX_READAHEAD)))
    while length := file.readinto(buffer):
        copy.write(buffer[:length])


def _copy_in_kernel(source: int, target: int, size: int) -> int:
    """Shares a file's blocks, or else lets the kernel copy them. Returns the number of bytes that are done."""
    done = 0
    if sys.platform == "linux":
        import fcntl

        with suppress(OSError):
            fcntl.ioctl(target, FICLONE, source)
            return os.fstat(target).st_size
        # Some builds of Python lack the function.
        with suppress(OSError, AttributeError):
            while done < size and (length := os.copy_file_range(source, target, size - done, done, done)):
                done += length
    return done
