"""Notes the versions that this process reads and the datasets that it writes, while a run is being recorded.

The notes are lines in a temporary file, so that forked children, such as a data loader's workers, add to them.
"""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import IO, Literal, NamedTuple

from .._config import Config
from .changes import and_parents


class Access(NamedTuple):
    """A read of a version, or a write through the hub or a mount. The `version` is `None` if it is not known."""

    kind: Literal["read", "hub", "mount"]
    namespace: str
    name: str
    version: str | None = None


class Log:
    """The accesses to the datasets of one fleet."""

    def __init__(self, fleet: Config, file: IO[bytes]) -> None:
        self._fleet = fleet
        self._file = file
        self._seen: set[Access] = set()
        self._is_fleet = {fleet.server: True}
        self._written: set[tuple[str, str, str]] = set()

    def accesses(self) -> list[Access]:
        descriptor = self._file.fileno()
        lines = os.pread(descriptor, os.fstat(descriptor).st_size, 0).splitlines()
        return list(dict.fromkeys(Access(*json.loads(line)) for line in lines))

    def covers(self, hub: Config | None) -> bool:
        """Whether a hub is of this fleet, at any address. A pod's volume, which needs no hub, is taken to be."""
        if hub and hub.server not in self._is_fleet:
            self._is_fleet[hub.server] = hub.authority() == self._fleet.authority() != b""
        return not hub or self._is_fleet[hub.server]

    def has_written(self, namespace: str, name: str, path: str) -> bool:
        return any((namespace, name, one) in self._written for one in and_parents(path))

    def add(self, access: Access, *written: str) -> None:
        self._written.update((access.namespace, access.name, path) for path in written)
        if access not in self._seen:
            # Another thread may have ended the run, and closed the file.
            with suppress(ValueError):
                self._file.write(f"{json.dumps(access)}\n".encode())
            self._seen.add(access)


logs: list[Log] = []


@contextmanager
def logged(fleet: Config) -> Iterator[Log]:
    with tempfile.TemporaryFile("ab+", buffering=0, prefix="fluvial-") as file:
        logs.append(log := Log(fleet, file))
        try:
            yield log
        finally:
            logs.remove(log)


def readers(hub: Config | None, namespace: str, name: str, path: str) -> list[Log]:
    """The logs for which a read of this path is an input. What a run has written itself is not."""
    return [log for log in list(logs) if log.covers(hub) and not log.has_written(namespace, name, path)]


def note_write(hub: Config | None, access: Access, *paths: str) -> None:
    for log in list(logs):
        if log.covers(hub):
            log.add(access, *paths)
