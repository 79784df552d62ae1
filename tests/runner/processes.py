"""Runs programs under one deadline, and copies all output to a log."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

# Seconds for a program to clean up and to name what it was doing, before it is killed.
GRACE = 60
# Seconds between the lines that say what a silent program is doing.
REMINDER = 120


class StepError(Exception):
    """A step failed, and nothing after it can run."""


class Program:
    """A running program. Leaving its `with` block interrupts it."""

    def __init__(self, command: Sequence[str], environment: Mapping[str, str] | None = None) -> None:
        self.started = time.monotonic()
        self.process = subprocess.Popen(command, env={**os.environ, **(environment or {})})

    def __enter__(self) -> Program:
        return self

    def __exit__(self, *_: object) -> None:
        self.interrupt()

    def wait(self, deadline: float, reminder: str = "") -> int | None:
        """The exit code, or None if the program had to be interrupted at the deadline."""
        while (left := deadline - time.monotonic()) > 0:
            with suppress(subprocess.TimeoutExpired):
                return self.process.wait(min(left, REMINDER))
            if reminder:
                print(f"{reminder}: {(time.monotonic() - self.started) / 60:.0f} min so far")
        self.interrupt()
        return None

    def interrupt(self) -> None:
        self.process.send_signal(signal.SIGINT)
        try:
            self.process.wait(GRACE)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


@contextmanager
def logged_to(log: Path) -> Iterator[None]:
    """Copies the output of this process and of its children to a file."""
    tee = subprocess.Popen(["tee", "--ignore-interrupts", "--output-error=warn", log], stdin=subprocess.PIPE)
    assert tee.stdin
    streams = {stream.fileno(): os.dup(stream.fileno()) for stream in (sys.stdout, sys.stderr)}
    for number in streams:
        os.dup2(tee.stdin.fileno(), number)
    try:
        yield
    finally:
        for number, original in streams.items():
            os.dup2(original, number)
        tee.stdin.close()
        # A server that a test left behind would keep the pipe open.
        with suppress(subprocess.TimeoutExpired):
            tee.wait(5)
        tee.kill()
