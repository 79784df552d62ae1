"""Runs programs and functions in other processes, each with a deadline."""

import multiprocessing
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

SETUP_SECONDS = 120


def run(*command: str | Path, seconds: float = SETUP_SECONDS) -> str:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=seconds)
    if done.returncode:
        raise RuntimeError(f"{Path(command[0]).name} {command[1]} failed: {done.stderr[-1000:].strip()}")
    return done.stdout.strip()


@contextmanager
def running(log: Path, *command: str | Path) -> Iterator[None]:
    with (
        log.open("ab") as output,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0) as process,
    ):
        try:
            yield
        finally:
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(3)
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited in vain for {what}")
        time.sleep(0.005)


def in_child[T](function: Callable[[], T], seconds: float = SETUP_SECONDS) -> T:
    """Calls `function` in a fork, so that a mount that hangs or a library's threads never affect this process."""
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)

    def call() -> None:
        os.setpgid(0, 0)
        sender.send(function())

    child = context.Process(target=call)
    child.start()
    sender.close()
    try:
        if not receiver.poll(seconds):
            raise TimeoutError(f"not done within {seconds:g} s")
        result: T = receiver.recv()
        return result
    except EOFError:
        raise RuntimeError("the reader failed, see above") from None
    finally:
        assert child.pid
        with suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)
        child.join(5)
        receiver.close()
