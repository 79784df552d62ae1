"""Small helpers. Each `async_NAME` has a blocking twin `NAME`, which the generated API calls instead."""

import importlib
import os
import random
import sys
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping
from types import ModuleType
from typing import Any

type Json = dict[str, Any]
type StrPath = str | os.PathLike[str]

sleep = time.sleep

_exit_calls: set[tuple[int, Callable[[], None]]] = set()


async def async_sleep(seconds: float) -> None:
    import anyio

    await anyio.sleep(seconds)


def call[T](function: Callable[..., T], *args: Any) -> T:
    return function(*args)


async def async_call[T](function: Callable[..., T], *args: Any) -> T:
    """Calls a blocking function without blocking the event loop."""
    import anyio.to_thread

    return await anyio.to_thread.run_sync(function, *args)


def backoff(first: float = 0.1, longest: float = 2.0) -> Iterator[float]:
    """Yields growing pauses with jitter. It does not use the global random generator, which users may have seeded."""
    jitter = random.SystemRandom()
    while True:
        yield first * jitter.uniform(0.75, 1)
        first = min(first * 1.4, longest)


def at_exit(function: Callable[[], None]) -> None:
    """Calls a function once when this process ends. Unlike `atexit`, this works in `multiprocessing` workers too."""
    if (key := (os.getpid(), function)) not in _exit_calls:
        from multiprocessing.util import Finalize

        _exit_calls.add(key)
        Finalize(None, function, exitpriority=0)


def require(module: str, extra: str) -> ModuleType:
    """Imports an optional dependency."""
    try:
        return importlib.import_module(module)
    except ModuleNotFoundError as error:
        raise ImportError(f"this needs {module} ({error}): install fluvial with its extra [{extra}]") from error


def callers_level() -> int:
    """The `stacklevel` of the nearest code outside this package."""
    modules = (frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_stack(sys._getframe()))
    return next((level for level, name in enumerate(modules) if not name.startswith(("fluvial.", "contextlib"))), 1)


def compact(**fields: Any) -> Json:
    """The keyword arguments as a dict, without those that are `None`, `[]` or `{}`."""
    return {name: value for name, value in fields.items() if value not in (None, [], {})}


def as_list(value: str | Iterable[str]) -> list[str]:
    """Converts to a list. A string becomes a list of one item, not a list of its characters."""
    return [value] if isinstance(value, str) else list(value)


def merged(base: Mapping[str, Any], overrides: Mapping[str, Any]) -> Json:
    """Merges mappings recursively. Other values are replaced."""
    result = dict(base)
    for key, value in overrides.items():
        both = isinstance(value, Mapping) and isinstance(base.get(key), Mapping)
        result[key] = merged(base[key], value) if both else value
    return result


def replacing(old: Mapping[str, Any], new: Mapping[str, Any]) -> Json:
    """The JSON merge patch that turns `old` into `new`."""
    patch: Json = dict.fromkeys(old)
    for key, value in new.items():
        both = isinstance(value, Mapping) and isinstance(old.get(key), Mapping)
        patch[key] = replacing(old[key], value) if both else value
    return patch
