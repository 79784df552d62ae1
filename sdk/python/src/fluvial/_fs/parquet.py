"""Prefetches Parquet column chunks.

PyArrow reads a Python file one range at a time, so it would wait for each chunk in turn. Once it has read the same
columns of two consecutive row groups, those columns of the following row groups are fetched in the background.
"""

from __future__ import annotations

import os
from bisect import bisect_right
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from typing import Any

from .._util import require

ROW_GROUPS_AHEAD = 2
THREADS = 4
# The limit for prefetched bytes that have not been read yet. Wrong guesses are never dropped, so it also limits the
# bytes that they waste.
MAX_PENDING_BYTES = 64 << 20
# Prefetching starts at this read: after the footer and one chunk. A reader that stops earlier is spared the cost of
# reading the footer again.
MIN_READS = 3
TAIL_BYTES = 64 << 10

# A byte range: its start and its end.
Range = tuple[int, int]


class Layout:
    """Where a file's column chunks are."""

    def __init__(self, metadata: Any) -> None:
        self._metadata, self._chunks = metadata, cache(self._load_chunks)
        self._starts = [self._chunk(group, 0)[0] for group in range(metadata.num_row_groups)]

    @classmethod
    def read(cls, size: int, fetch: Callable[[int, int], Any]) -> Layout | None:
        """Reads the layout from the file's footer. `None` unless the file is Parquet with a readable footer."""
        footer = bytes(fetch(max(0, size - TAIL_BYTES), size))
        if not footer.endswith(b"PAR1") or (length := int.from_bytes(footer[-8:-4], "little") + 8) > size:
            return None
        pyarrow = require("pyarrow", "arrow")
        with suppress(pyarrow.ArrowException, OSError, IndexError):
            source = pyarrow.BufferReader(footer if length <= len(footer) else fetch(size - length, size))
            return cls(require("pyarrow.parquet", "arrow").read_metadata(source))
        return None

    def _chunk(self, group: int, column: int) -> Range:
        chunk = self._metadata.row_group(group).column(column)
        start = min(chunk.dictionary_page_offset or chunk.data_page_offset, chunk.data_page_offset)
        return start, start + chunk.total_compressed_size

    def _load_chunks(self, group: int) -> list[Range]:
        return [self._chunk(group, column) for column in range(self._metadata.num_columns)]

    def neighbours(self, wanted: Range) -> tuple[Range, list[Range]] | None:
        """The ranges of the same columns as `wanted` in the previous row group, and in the following ones.

        `None` unless `wanted` consists of whole column chunks of one row group other than the first.
        """
        if (group := bisect_right(self._starts, wanted[0]) - 1) < 1:
            return None
        starts, ends = zip(*self._chunks(group), strict=True)
        if wanted[0] not in starts or wanted[1] not in ends:
            return None
        first, last = starts.index(wanted[0]), ends.index(wanted[1])
        groups = [group - 1, *range(group + 1, min(group + 1 + ROW_GROUPS_AHEAD, len(self._starts)))]
        previous, *following = [(chunks[first][0], chunks[last][1]) for chunks in map(self._chunks, groups)]
        return previous, following


class ColumnPrefetcher:
    """Serves PyArrow's reads of one file. A file that is not Parquet is read as asked."""

    def __init__(self, size: int) -> None:
        self._size, self._process = size, os.getpid()
        self._layout: Layout | None = None
        self._reads = 0
        self._seen: set[Range] = set()
        self._pending: dict[Range, Future[Any]] = {}
        self._threads = ThreadPoolExecutor(THREADS, "fluvial-prefetch")

    def read(self, wanted: Range, fetch: Callable[[int, int], Any]) -> Any:
        # A forked child does not inherit the prefetching threads, so it reads directly.
        if self._process != os.getpid():
            return fetch(*wanted)
        self._reads += 1
        if self._reads == MIN_READS:
            self._layout = Layout.read(self._size, fetch)
        if self._layout or self._reads < MIN_READS:
            self._seen.add(wanted)
        prefetched = self._pending.pop(wanted, None)
        if self._layout and (found := self._layout.neighbours(wanted)) and found[0] in self._seen:
            self._prefetch(found[1], fetch)
        return prefetched.result() if prefetched else fetch(*wanted)

    def _prefetch(self, ranges: list[Range], fetch: Callable[[int, int], Any]) -> None:
        room = MAX_PENDING_BYTES - sum(end - start for start, end in self._pending)
        for start, end in ranges:
            if (start, end) not in self._seen and (start, end) not in self._pending and 0 < end - start <= room:
                room -= end - start
                # Threads cannot be started while the interpreter shuts down.
                with suppress(RuntimeError):
                    self._pending[start, end] = self._threads.submit(fetch, start, end)

    def close(self) -> None:
        self._pending.clear()
        if self._process == os.getpid():
            self._threads.shutdown(wait=False, cancel_futures=True)
