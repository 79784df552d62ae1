"""Turns a part of a dataset into real files, for `as_file`.

A directory holds only copies, so that programs which pack it or copy it get the contents. A single file may be a link
to a file that this process holds open, if nothing can be written through that link.
"""

from __future__ import annotations

import os
import posixpath
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO

from .._util import Json
from .file import MAX_READAHEAD, LocalFile, RemoteFile
from .source import Source
from .view import MISSING, Version

# A file of up to this size is copied if its link cannot be resolved to a path.
MAX_COPIED_BYTES = 1 << 20
# The request with which Linux makes one file share the blocks of another.
FICLONE = 0x40049409


def provide(view: Version | Source, path: str, local: Path, held: ExitStack) -> None:
    """Recreates a file or directory at `local`. It stays valid until `held` is closed."""
    for name, entry in _walk(view, path, view.stat(path)):
        _create(view, name, entry, local / posixpath.relpath(f"/{name}", f"/{path}"), held if name == path else None)


def _walk(view: Version | Source, path: str, entry: Json, above: tuple[str, ...] = ()) -> Iterator[tuple[str, Json]]:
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


def _create(view: Version | Source, path: str, entry: Json, local: Path, held: ExitStack | None) -> None:
    """Creates one entry. With `held`, a file is linked instead of copied if that is safe."""
    if entry["type"] == "directory":
        local.mkdir()
        return
    with ExitStack() as opened:
        file = opened.enter_context(view.open(path, fetch=True) if isinstance(view, Version) else view.open(path))
        if held and isinstance(file, LocalFile) and (link := _protected_link(file)):
            local.symlink_to(link)
            held.push(opened.pop_all())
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
