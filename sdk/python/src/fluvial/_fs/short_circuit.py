"""Short-circuit reads: opens files in the cache of this machine's agent, without a round trip for each.

A failure is never raised here. The caller reads the file another way.
"""

from __future__ import annotations

import mmap
import os
import threading
import time
from bisect import bisect_right
from collections.abc import Callable, Sequence
from contextlib import suppress

from .._util import at_exit
from .agent import Agent

# The location table is fetched only after this many reads. It lists the whole dataset, which is not worth it for a few
# files.
MIN_READS = 16
# How often the table is requested again. Each renewal checks the user's rights again.
RENEW_SECONDS = 5
INDEX_STRIDE = 1024
# Larger files are not read this way, because one `read` system call returns less than 2 GiB.
MAX_FILE_BYTES = 1 << 30
SEPARATOR = b"\0\0"

# For each cache, the number of opens and the bytes read that have not been reported to an agent yet.
_unreported: dict[ShortCircuit, list[int]] = {}

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_unreported.clear)


def _report_all() -> None:
    for cache in list(_unreported):
        cache.report()


class LocationTable:
    """Sorted records of path, size and location. Processes share the table's pages, and each keeps a sparse index."""

    def __init__(self, descriptor: int) -> None:
        self.stat = os.fstat(descriptor)
        self._records = records = mmap.mmap(descriptor, 0, access=mmap.ACCESS_READ) if self.stat.st_size else b""
        self._paths: list[bytes] = []
        self._offsets = [0]
        while (at := records.find(SEPARATOR, self._offsets[-1] + INDEX_STRIDE)) >= 0:
            self._paths.append(records[at + 2 : records.find(b"\0", at + 2)])
            self._offsets.append(at)
        self._offsets.append(len(records))

    def find(self, path: bytes) -> tuple[int, bytes] | None:
        block = bisect_right(self._paths, path)
        records = self._records[self._offsets[block] : self._offsets[block + 1]]
        if 0 in path or not (rest := records.partition(SEPARATOR + path + b"\0")[2]):
            return None
        fields = rest.split(b"\0", 2)
        return int(fields[0]), fields[1]


class ShortCircuit:
    """The cached files of one version."""

    def __init__(self, agents: Callable[[], Sequence[Agent]], root: str) -> None:
        self._agents, self.root = agents, root
        self._table: LocationTable | None = None
        self._reads, self._renew_at = 0, 0.0

    def read(self, path: str) -> bytes | None:
        if not (opened := self.open(path)):
            return None
        size, descriptor = opened
        try:
            data = os.read(descriptor, size)
        except OSError:
            return None
        finally:
            os.close(descriptor)
        return data if len(data) == size else None

    def open(self, path: str) -> tuple[int, int] | None:
        """Opens a cached file, and returns its size and descriptor; `None` if it must be read another way."""
        try:
            table = self._table if time.monotonic() < self._renew_at else self._renew()
            if table and (found := table.find(path.encode())) and found[0] <= MAX_FILE_BYTES:
                descriptor = os.open(found[1], os.O_RDONLY)
                usage = _unreported.get(self) or self._start_counting()
                usage[0] += 1
                usage[1] += found[0]
                return found[0], descriptor
        except (OSError, UnicodeError):
            pass
        return None

    def _start_counting(self) -> list[int]:
        usage = _unreported.setdefault(self, [0, 0])
        at_exit(_report_all)
        timer = threading.Timer(RENEW_SECONDS, self.report)
        timer.daemon = True
        # Threads cannot be started while the interpreter shuts down.
        with suppress(RuntimeError):
            timer.start()
        return usage

    def report(self) -> None:
        with suppress(OSError):
            if self in _unreported and (descriptor := self._ask()) is not None:
                os.close(descriptor)

    def _ask(self) -> int | None:
        opens, size = _unreported.pop(self, (0, 0))
        for agent in self._agents():
            if (descriptor := agent.locations(self.root, opens, size)) is not None:
                return descriptor
        return None

    def _renew(self) -> LocationTable | None:
        self._reads += 1
        if self._reads < MIN_READS:
            return None
        old, self._table, self._renew_at = self._table, None, time.monotonic() + RENEW_SECONDS
        if (descriptor := self._ask()) is not None:
            try:
                unchanged = old and os.path.samestat(old.stat, os.fstat(descriptor))
                self._table = old if unchanged else LocationTable(descriptor)
            finally:
                os.close(descriptor)
        return self._table
