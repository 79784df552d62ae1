"""Tracks what this process has written through the hub, until those writes are part of a version.

The hub numbers the changes of a dataset's sources, and the dataset's status has the number of the last scanned one.
"""

from __future__ import annotations

import logging
import posixpath
import time
from collections.abc import Iterator
from contextlib import suppress

from .._sync.transport import Transport
from .._util import at_exit
from ..errors import FluvialError, NotFound, Timeout, Unavailable

SCAN_SECONDS = 600

log = logging.getLogger("fluvial")
# The changes by dataset uid. They are global, so that all clients and file systems of the process see the same files.
_changes: dict[str, Changes] = {}


def and_parents(path: str) -> Iterator[str]:
    yield path
    while path:
        yield (path := posixpath.dirname(path))


class Changes:
    """The changes to one dataset: the number of the last change `at` each path, and at or `below` each path."""

    def __init__(self, hub: Transport, api: str) -> None:
        self.hub, self.api, self.last, self.scanned = hub, api, 0, 0
        self.at: dict[str, int] = {}
        self.below: dict[str, int] = {}


def record(uid: str, hub: Transport, api: str, number: int, path: str, *, subtree: bool) -> None:
    """Records a change at `path`. With `subtree`, everything below the path has changed too."""
    changes = _changes.setdefault(uid, Changes(hub, api))
    changes.hub, changes.last = hub, max(changes.last, number)
    if subtree:
        changes.at[path] = changes.last
    changes.below.update(dict.fromkeys(and_parents(path), changes.last))
    at_exit(_flush_at_exit)


def affect(uid: str, path: str, scanned: int) -> bool:
    """Whether this process has changed `path` since the version that includes the changes up to `scanned`."""
    if not (changes := _changes.get(uid)) or changes.last <= scanned:
        return False
    if scanned < changes.scanned:
        return True  # The paths of the changes in between may have been forgotten already.
    return changes.below.get(path, 0) > scanned or any(changes.at.get(one, 0) > scanned for one in and_parents(path))


def forget(uid: str, scanned: int) -> None:
    if changes := _changes.get(uid):
        changes.scanned = max(changes.scanned, scanned)
        for numbers in (changes.at, changes.below):
            for path in list(numbers):
                if numbers.get(path, 0) <= scanned:
                    numbers.pop(path, None)


def wait_for_scan(hub: Transport, api: str, change: int | None, timeout: float, retry: bool = True) -> int:
    """Waits for a version that includes `change`, by default the last change of any writer. Returns its number."""
    deadline = time.monotonic() + timeout
    while not (answer := hub.send("POST", f"{api}/source/scan", query={"change": change}, retry=retry).json())["done"]:
        change = answer["change"]
        if time.monotonic() > deadline:
            name = posixpath.basename(api)
            raise Timeout(f"the files are written, but Dataset {name!r} is not scanned after {timeout:g} s")
    return int(answer["change"])


def _flush(changes: Changes, retry: bool = True) -> None:
    if (last := changes.last) > changes.scanned:
        with suppress(NotFound):
            wait_for_scan(changes.hub, changes.api, last, SCAN_SECONDS, retry)
        changes.scanned = last


def flush(server: str, api: str) -> None:
    """Waits until a dataset's version has what this process wrote to it."""
    for changes in list(_changes.values()):
        if (changes.hub.config.server, changes.api) == (server, api):
            _flush(changes)


def _flush_at_exit() -> None:
    for changes in list(_changes.values()):
        try:
            _flush(changes, retry=False)
        except (FluvialError, OSError) as error:
            # At exit, a local fleet has already stopped, so an unavailable hub is not worth a warning.
            level = logging.INFO if isinstance(error, Unavailable) else logging.WARNING
            log.log(level, "other programs may not see the written files yet: %s", error)
