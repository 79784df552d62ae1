# Generated from _async/objects.py by tools/unasync.py (`just fix`). Do not edit.
"""Named objects in Vineyard's shared memory."""

from __future__ import annotations

import os
import socket as sockets
from contextlib import suppress
from pathlib import Path
from typing import Any, ClassVar

from .._util import StrPath, call, require
from ..errors import NotFound, NotReady

SOCKET_NAME = "vineyard.sock"


class Objects:
    """Arrays, frames and other values that processes share by name. Needs the extra `vineyard`.

    Numeric arrays and frames, and Arrow tables, are read without a copy. Other values are pickled.

    Args:
        socket: Vineyard's socket, or a mount of a Vineyard dataset. Default: the dataset of the current process
            step, else `$VINEYARD_IPC_SOCKET`.

    """

    # One Vineyard client for each process and server. They are never closed, because values point into their memory.
    _clients: ClassVar[dict[tuple[int, ...], Any]] = {}

    def __init__(self, socket: StrPath | None = None) -> None:
        self._socket = socket

    def put(self, name: str, value: object) -> None:
        """Stores a value for all nodes of the runtime. An earlier value of that name is deleted."""
        call(_put, self._client(), _checked(name), value)

    def get(self, name: str) -> Any:
        """The value, backed by shared memory: copy it to change it. Raises `NotFound`."""
        client = self._client()
        return call(lambda: client.get(_lookup(client, name), fetch=True))

    def names(self, pattern: str = "*") -> list[str]:
        """The names that match a glob pattern, sorted."""
        client = self._client()
        return sorted(call(lambda: client.list_names(pattern, regex=False, limit=2**31 - 1)))

    def delete(self, name: str) -> None:
        """Frees a value, which nobody may use afterwards. Raises `NotFound`."""
        call(_delete, self._client(), name)

    def _mounted(self) -> Path | None:
        data = os.environ.get("FLUVIAL_DATA")
        return Path(data) if data and Path(data, SOCKET_NAME).exists() else None

    def _client(self) -> Any:
        if not (location := self._socket or self._mounted() or os.environ.get("VINEYARD_IPC_SOCKET")):
            raise NotReady(
                "there is no Vineyard socket here: mount a dataset that has a VineyardRuntime, "
                "set VINEYARD_IPC_SOCKET, or use fluvial.Objects(socket)"
            )
        path = Path(location, SOCKET_NAME) if os.path.isdir(location) else Path(location)
        try:
            stat = path.stat()
            key = (os.getpid(), stat.st_dev, stat.st_ino, stat.st_mtime_ns)
            if key not in self._clients:
                self._clients.setdefault(key, call(_connect, path))
        except OSError as error:
            raise NotReady(f"Vineyard does not answer at {path}: {error.strerror or error}") from None
        return self._clients[key]


def _connect(path: Path) -> Any:
    vineyard = require("vineyard", "vineyard")
    # Probe the socket first, because Vineyard's client retries a dead socket for a long time.
    with sockets.socket(sockets.AF_UNIX) as probe:
        probe.settimeout(10)
        probe.connect(str(path))
    return vineyard.connect(str(path))


def _checked(name: str) -> str:
    if not isinstance(name, str) or not name:
        raise ValueError(f"an object's name is a string that is not empty; got a {type(name).__name__}")
    return name


def _lookup(client: Any, name: str) -> Any:
    try:
        return client.get_name(_checked(name))
    except require("vineyard", "vineyard").ObjectNotExistsException:
        raise NotFound(f"there is no object named {name!r}", "NotFound", 404) from None


def _put_natively(client: Any, value: Any) -> Any:
    """Stores a value in one of Vineyard's own formats. Returns `None` if it does not read back unchanged.

    Those formats garble some values, such as the strings of pandas 3.
    """
    numpy, stored = require("numpy", "vineyard"), None
    is_array = type(value) is numpy.ndarray and value.dtype.kind in "biuf"
    if not (is_array or hasattr(value, "equals")):
        return None
    with suppress(Exception):
        stored = client.put(value)
        copy = client.get(stored)
        if is_array:
            same = value.dtype == copy.dtype and numpy.array_equal(value, copy, equal_nan=True)
        else:
            same = type(value) is type(copy) and value.equals(copy) and _labels(value) == _labels(copy)
        if same:
            return stored
    if stored:
        client.delete(stored)
    return None


def _labels(value: Any) -> list[object]:
    """The parts of a pandas object that its `equals` does not compare: axis names and types, attributes and name."""
    axes = [(axis.names, axis.dtype) for axis in getattr(value, "axes", [])]
    return [axes, getattr(value, "attrs", None), value.name if len(axes) == 1 else None]


def _put(client: Any, name: str, value: object) -> None:
    vineyard = require("vineyard", "vineyard")
    # Store the new value first, so that the old one is deleted only if the new one fits.
    try:
        stored = _put_natively(client, value) or client.put(value, builder=vineyard.data.default.default_builder)
    except vineyard.NotEnoughMemoryException:
        raise NotReady(
            f"Vineyard has no room for {name!r}: delete objects, or give it more memory", "NoSpace"
        ) from None
    client.persist(stored)
    with suppress(NotFound):
        _delete(client, name)
    client.put_name(stored, name)


def _delete(client: Any, name: str) -> None:
    stored = _lookup(client, name)
    client.drop_name(name)
    client.delete(stored)
