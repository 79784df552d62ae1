"""File objects."""

import errno
import io
import os
from collections.abc import Callable
from typing import Any

from fsspec.spec import AbstractBufferedFile

from .._util import require
from ..errors import SourceChanged, VersionGone
from .parquet import ColumnPrefetcher

PAGE_BYTES = 4 << 10
# What is fetched at the start of a file.
FIRST_READAHEAD = 64 << 10
MAX_READAHEAD = 16 << 20
# From this size on, a range is received straight into the caller's buffer.
MIN_UNBUFFERED = 1 << 20

# Reads a slice of a file in a mount by another way, whose errors have a cause.
type Reread = Callable[[int | None, int | None], object]


def _allocate(size: int) -> Any:
    """Allocates a buffer from PyArrow's pool, which reuses memory. New `bytes` would cause a fault on every page."""
    return require("pyarrow", "arrow").allocate_buffer(size)


def _reopen(open_again: Callable[[], io.IOBase], position: int) -> io.IOBase:
    (file := open_again()).seek(position)
    return file


def raise_if_changed(error: OSError, reread: Reread | None, start: int | None, end: int | None) -> None:
    """Asks why a mount has failed, since it can only say `EIO`.

    Bytes that arrive are dropped, because the mount may have shown another version.
    """
    if reread and error.errno == errno.EIO:
        try:
            reread(start, end)
        except (SourceChanged, VersionGone) as cause:
            raise cause from error
        except OSError:
            return


class Readahead:
    """How much to ask for: after a seek only the pages that are needed, and more while reads are sequential."""

    def __init__(self) -> None:
        self._end, self._run = 0, FIRST_READAHEAD

    def next_length(self, position: int, wanted: int, most: int) -> int:
        # Skipping padding, as in a tar file, is no seek.
        if not 0 <= position - self._end < PAGE_BYTES:
            self._run = 0
        length = max(wanted, 1, min(self._run, MAX_READAHEAD))
        if length < FIRST_READAHEAD:
            length += -(position + length) % PAGE_BYTES
        length = min(length, most)
        self._end, self._run = position + length, self._run + length
        return length


class Unchanged(io.FileIO):
    """A file that an agent has opened. It may be the source's own file, so each read checks that it is unchanged."""

    def __init__(self, descriptor: int, url: str) -> None:
        super().__init__(descriptor)
        self.name, self._opened = url, os.fstat(descriptor)

    def readinto(self, buffer: Any) -> int:
        length = super().readinto(buffer)
        self.check()
        return length

    def readall(self) -> bytes:
        data = super().readall()
        self.check()
        return data

    def check(self) -> None:
        now = os.fstat(self.fileno())
        if (now.st_size, now.st_mtime_ns) != (self._opened.st_size, self._opened.st_mtime_ns):
            message = f"{self.name} has changed at the source since it was opened: call rescan(), and open it again"
            raise SourceChanged(message, "SourceChanged", 409)


class LocalFile(io.BufferedReader):
    """A file in a mount or a cache, with the `size` that users of fsspec expect.

    It has no `__fspath__`: PyArrow would open that path and call `posix_fadvise`, so a mount would read it twice.
    """

    open_again: Callable[[], io.IOBase]
    # The root hash of the file's version; `None` for a file in a mount.
    root: str | None = None

    def __reduce_ex__(self, _: object) -> tuple[Any, ...]:
        return _reopen, (self.open_again, self.tell())

    @property
    def size(self) -> int:
        return os.fstat(self.fileno()).st_size

    def read_buffer(self, size: int) -> Any:
        """Reads into a PyArrow buffer. PyArrow calls this method instead of `read` if it exists."""
        if size < MIN_UNBUFFERED:
            return self.read(size)
        buffer = _allocate(min(size, self.size))
        return buffer.slice(0, self.readinto(buffer))


class _Sparing(io.FileIO):
    """Fills only as much of a buffer as `Readahead` allows."""

    def __init__(self, path: str, reread: Reread | None) -> None:
        super().__init__(path)
        self._readahead, self._reread = Readahead(), reread
        self._is_sampling = False
        # The size of the call that is being served, which a buffered reader does not pass on.
        self.wanted = 0

    def _advise(self, *, is_sampling: bool) -> None:
        """Keeps the kernel from taking a sample's header and body for a stream, and reading several times as much."""
        if is_sampling != self._is_sampling:
            os.posix_fadvise(self.fileno(), 0, 0, os.POSIX_FADV_RANDOM if is_sampling else os.POSIX_FADV_NORMAL)
            self._is_sampling = is_sampling

    def readinto(self, buffer: Any) -> int:
        view, position = memoryview(buffer).cast("B"), self.tell()
        length = self._readahead.next_length(position, self.wanted, len(view))
        self.wanted = 0
        self._advise(is_sampling=length < FIRST_READAHEAD)
        try:
            return super().readinto(view[:length])
        except OSError as error:
            raise_if_changed(error, self._reread, position, position + length)
            raise

    def readall(self) -> bytes:
        position = self.tell()
        self._advise(is_sampling=False)
        try:
            return super().readall()
        except OSError as error:
            raise_if_changed(error, self._reread, position, None)
            raise


class MountedFile(LocalFile):
    """A file that is read through a mount, which may have to fetch each byte that a buffer asks for."""

    def __init__(self, path: str, reread: Reread | None = None) -> None:
        self._sparing = _Sparing(path, reread)
        super().__init__(self._sparing)

    def read(self, size: int | None = -1, /) -> bytes:
        self._sparing.wanted = size or 0
        return io.BufferedReader.read(self, size)

    def readinto(self, buffer: Any, /) -> int:
        self._sparing.wanted = memoryview(buffer).nbytes
        return super().readinto(buffer)


class RemoteFile(io.BufferedIOBase):
    """One version of a file, fetched in ranges.

    Readahead grows while small reads are sequential. A reader that seeks, as for Parquet columns, or that reads large
    blocks gets little more than it asks for.
    """

    mode = "rb"
    open_again: Callable[[], io.IOBase]
    root: str | None = None

    def __init__(
        self, size: int, fetch: Callable[[int, int], bytes], fetch_into: Callable[[int, memoryview], bool]
    ) -> None:
        """`fetch_into` returns False if it cannot fill the buffer. `fetch` is used then."""
        self.size, self._fetch, self._fetch_into = size, fetch, fetch_into
        self._position = self._buffer_start = 0
        self._buffer, self._readahead = b"", Readahead()
        self._columns: ColumnPrefetcher | None = None

    def __reduce_ex__(self, _: object) -> tuple[Any, ...]:
        return _reopen, (self.open_again, self._position)

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        position = int(offset) + {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self.size}[whence]
        if position < 0:
            raise OSError(errno.EINVAL, "cannot seek before the start of the file")
        self._position = position
        return position

    def read(self, size: int | None = -1) -> bytes:
        left = self.size if size is None or size < 0 else size
        parts = []
        while left and (part := self.read1(left)):
            parts.append(part)
            left -= len(part)
        return b"".join(parts)

    def readinto(self, buffer: Any) -> int:
        view = memoryview(buffer).cast("B")[: max(0, self.size - self._position)]
        if len(view) < MIN_UNBUFFERED or self.closed or not self._fetch_into(self._position, view):
            return super().readinto(view)
        self._position += len(view)
        return len(view)

    def read_buffer(self, size: int) -> Any:
        """Reads into a PyArrow buffer. PyArrow calls this method instead of `read` if it exists."""
        start, end = self._position, min(self._position + size, self.size)
        is_sequential = 0 <= start - self._buffer_start <= len(self._buffer) and size < MIN_UNBUFFERED
        if end - start < FIRST_READAHEAD or is_sequential or self.closed:
            return self.read(size)
        self._columns = self._columns or ColumnPrefetcher(self.size)
        data = self._columns.read((start, end), self._fetch_buffer)
        # Move the empty buffer here, so that a small read that follows counts as sequential and starts the readahead.
        self._buffer, self._buffer_start, self._position = b"", end, end
        return data

    def _fetch_buffer(self, start: int, end: int) -> Any:
        buffer = _allocate(end - start)
        return buffer if self._fetch_into(start, memoryview(buffer).cast("B")) else self._fetch(start, end)

    def read1(self, size: int = -1) -> bytes:
        offset = self._fill(size)
        data = self._buffer[offset : offset + (FIRST_READAHEAD if size < 0 else size)]
        self._position += len(data)
        return data

    def peek(self, size: int = 0) -> bytes:
        """Returns buffered bytes without consuming them. Without this method, `readline` would read byte by byte."""
        offset = self._fill(1)
        return self._buffer[offset : offset + max(size, 1024)]

    def close(self) -> None:
        self._buffer = b""
        if self._columns:
            self._columns.close()
        super().close()

    def _fill(self, wanted: int) -> int:
        """Returns the position's offset in the buffer, which holds at least one more byte unless the file ends."""
        if self.closed:
            raise ValueError("read of closed file")
        offset = self._position - self._buffer_start
        if 0 <= offset < len(self._buffer) or self._position >= self.size:
            return offset
        length = self._readahead.next_length(self._position, wanted, self.size - self._position)
        self._buffer = self._fetch(self._position, self._position + length)
        self._buffer_start = self._position
        return 0


class BlockFile(AbstractBufferedFile):  # type: ignore[misc]
    """Wraps an open file in the class that fsspec's `blockcache::` needs to attach its cache."""

    def __init__(self, fs: Any, path: str, file: LocalFile | RemoteFile, block_size: int | None) -> None:
        self._file = file
        super().__init__(fs, path, block_size=block_size, cache_type="none", size=file.size)

    def _fetch_range(self, start: int, end: int) -> bytes:
        self._file.seek(start)
        return self._file.read(end - start)

    def close(self) -> None:
        self._file.close()
        super().close()
