"""File objects."""

import errno
import io
import os
from collections.abc import Callable
from typing import Any

from .._util import require

MIN_READAHEAD = 64 << 10
MAX_READAHEAD = 16 << 20
# From this size on, a range is received straight into the caller's buffer.
MIN_UNBUFFERED = 1 << 20


def _read_buffer(file: "LocalFile | RemoteFile", size: int) -> Any:
    """PyArrow prefers this method to `read`. Its pool reuses memory, where new `bytes` fault in every page."""
    if size < MIN_UNBUFFERED:
        return file.read(size)
    buffer = require("pyarrow", "arrow").allocate_buffer(min(size, file.size))
    return buffer.slice(0, file.readinto(buffer))


class LocalFile(io.BufferedReader):
    """A file in a mount or a cache, with the `size` that users of fsspec expect."""

    read_buffer = _read_buffer

    @property
    def size(self) -> int:
        return os.fstat(self.fileno()).st_size


class RemoteFile(io.BufferedIOBase):
    """One version of a file, fetched in ranges.

    Readahead grows while small reads are sequential. A reader that seeks, as for Parquet columns, or that reads large
    blocks gets little more than it asks for.
    """

    mode = "rb"
    read_buffer = _read_buffer

    def __init__(
        self, size: int, fetch: Callable[[int, int], bytes], fetch_into: Callable[[int, memoryview], bool]
    ) -> None:
        """`fetch_into` returns False if it cannot fill the buffer. `fetch` is used then."""
        self.size, self._fetch, self._fetch_into = size, fetch, fetch_into
        self._position = self._buffer_start = self._sequential = 0
        self._buffer = b""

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

    def read1(self, size: int = -1) -> bytes:
        size = MIN_READAHEAD if size < 0 else size
        offset = self._fill(size)
        data = self._buffer[offset : offset + size]
        self._position += len(data)
        return data

    def peek(self, size: int = 0) -> bytes:
        """Keeps `readline` from reading byte by byte."""
        offset = self._fill(1)
        return self._buffer[offset : offset + max(size, 1024)]

    def close(self) -> None:
        self._buffer = b""
        super().close()

    def _fill(self, wanted: int) -> int:
        """Returns the position's offset in the buffer, which holds at least one more byte unless the file ends."""
        if self.closed:
            raise ValueError("read of closed file")
        offset = self._position - self._buffer_start
        if 0 <= offset < len(self._buffer) or self._position >= self.size:
            return offset
        self._sequential = self._sequential + len(self._buffer) if offset == len(self._buffer) else 0
        length = max(wanted, MIN_READAHEAD, min(self._sequential, MAX_READAHEAD))
        self._buffer = self._fetch(self._position, min(self._position + length, self.size))
        self._buffer_start = self._position
        return 0
