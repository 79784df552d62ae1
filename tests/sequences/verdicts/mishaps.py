"""What happens while a command runs: a kill, a pause, or a program that writes to the source."""

import itertools
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager

from ..fleet import PATIENCE, Result
from ..processes import within
from .pair import Pair
from .places import Entry

INTERRUPTIONS = ("kill-agent", "kill-hub", "pause")
# How long each writer goes on. A cutover waits 3 s between its passes, so it must see both.
WRITER_SECONDS = {"writer": float("inf"), "writer-that-stops": 1.5}
WRITER_PAUSE = 0.3


def run(pair: Pair, words: Sequence[str], name: str, mishap: str, moment: int) -> tuple[Result, set[str]]:
    """Runs the command of the operation `name`. Returns its result, and the paths that a writer added meanwhile."""
    if mishap in WRITER_SECONDS:
        with _writer(pair, name, WRITER_SECONDS[mishap]) as written:
            return pair.fleet.run(*words), written
    if not mishap:
        return pair.fleet.run(*words), set()
    with ThreadPoolExecutor(1) as pool:
        with _holding(pair, moment) as held:
            command = pool.submit(pair.fleet.run, *words)
            _await_moment(pair, name, moment, held, command)
            pair.tally.add("mishaps", f"{mishap}, {'too late' if command.done() else 'during the operation'}")
            if command.done():
                return command.result(), set()
            if mishap == "pause":
                pair.fleet.run("op", "pause", name)
                within(10, lambda: command.done() or (pair.status(name) or {}).get("phase") == "Paused")
            else:
                (pair.fleet.hub if mishap == "kill-hub" else pair.fleet.agents["a"]).kill()
        if mishap == "pause":
            pair.fleet.run("op", "resume", name)
        else:
            pair.fleet.start_hub()
            pair.fleet.start_agent("a")
        result = command.result()
    if result.ok or pair.status(name) is None:
        return result, set()
    # The command may have lost its hub, while the operation has gone on.
    return pair.fleet.run("op", "wait", name, f"--timeout={PATIENCE}s"), set()


def _await_moment(pair: Pair, name: str, moment: int, held: threading.Event, command: Future[Result]) -> None:
    """Only the plain server can hold a pass at a certain object. Elsewhere the moment is a delay."""
    if "plain" in (pair.source.store, pair.target.store):
        within(PATIENCE, lambda: command.done() or held.is_set())
    else:
        within(PATIENCE, lambda: command.done() or pair.status(name) is not None)
        time.sleep(moment * 0.02)


@contextmanager
def _holding(pair: Pair, moment: int) -> Iterator[threading.Event]:
    """Lets `moment` reads and writes of objects pass, and holds the others."""
    held = threading.Event()
    released = threading.Event()
    transfers = itertools.count()

    def hold() -> None:
        if next(transfers) >= moment:
            held.set()
            released.wait()

    for store in pair.plain:
        store.before_transfer = hold
    try:
        yield held
    finally:
        released.set()


@contextmanager
def _writer(pair: Pair, name: str, seconds: float) -> Iterator[set[str]]:
    written: set[str] = set()
    stopped = threading.Event()
    end = time.monotonic() + seconds

    # The prefix sorts first, so a listing has passed it early. An earlier step may have put a file or a link there.
    directory = f"0-{name}/" if "0-incoming" in pair.source_entries else "0-incoming/"

    def write() -> None:
        while time.monotonic() < end and not stopped.is_set():
            path = f"{directory}{name}-{len(written)}.jpg"
            pair.source.write(path, Entry("file", path.encode()))
            written.update([path, directory])
            stopped.wait(WRITER_PAUSE)

    pair.tally.add("mishaps", "writer")
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield written
        finally:
            stopped.set()
            writer.result()
    pair.source_entries = pair.source.read()
