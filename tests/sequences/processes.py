"""Child processes, free ports, and waiting for conditions."""

import ctypes
import os
import random
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path

# Set on a termination signal, so that every run cleans up.
interrupted = threading.Event()

_ports = iter(random.sample(range(10_000, 32_000), 22_000) * 10)


class SetupError(Exception):
    """The test could not do its part, so the run says nothing about Fluvial."""


def enter_mount_namespace() -> bool:
    """Gives this process mounts of its own, which end with it, if it may. Call it before any thread starts."""
    clone_newns = 0x20000
    if ctypes.CDLL(None).unshare(clone_newns) != 0:
        return False
    if subprocess.run(["mount", "--make-rprivate", "/"]).returncode != 0:
        return False
    # The copies of other tests' disks would keep those busy after the tests have unmounted them.
    for device, place, *_ in (line.split() for line in Path("/proc/self/mounts").read_text().splitlines()):
        if device.startswith("/dev/loop") and "/.tmp" in place:
            subprocess.run(["umount", "--lazy", place], check=False)
    return True


def free_port() -> int:
    """A loopback port outside the ephemeral range that no other run of this process has."""
    for port in _ports:
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        return port
    raise SetupError("no free port on loopback")


def environment(home: Path, **variables: str) -> dict[str, str]:
    """An environment without the caller's proxies, credentials and settings."""
    return {"PATH": os.environ["PATH"], "HOME": str(home), "AWS_EC2_METADATA_DISABLED": "true", **variables}


def within(seconds: float, condition: Callable[[], object]) -> bool:
    """Whether the condition became true in time."""
    deadline, pause = time.monotonic() + seconds, 0.05
    while not condition():
        if interrupted.wait(pause):
            raise SetupError("interrupted")
        if time.monotonic() > deadline:
            return False
        pause = min(pause * 1.5, 1)
    return True


class Server:
    """A process that can be killed and started again."""

    def __init__(self, command: Sequence[str | Path], env: dict[str, str], log: Path, umask: int = -1) -> None:
        self.command, self.env, self.log = command, env, log
        self.umask = umask
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def start(self) -> None:
        if not self.is_running:
            with self.log.open("ab") as log:
                self.process = subprocess.Popen(
                    self.command, env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log, umask=self.umask
                )

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None
