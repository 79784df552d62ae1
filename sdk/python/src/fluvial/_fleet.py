"""A hub and agents on this machine, for notebooks and tests."""

from __future__ import annotations

import atexit
import json
import os
import selectors
import shutil
import subprocess
import tempfile
import time
import warnings
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from . import _host
from ._program import find_program, search_path
from ._sync.client import Client
from ._util import StrPath, as_list
from .errors import FluvialError, FluvialWarning, NotReady

if TYPE_CHECKING:
    from typing import Self

# Stops the program when its standard input closes, which also happens if this process is killed. The program's PID
# cannot be reused meanwhile, since it names the watcher's process group.
_TETHER = 'exec 3<&0; (read -r _ <&3; kill $$) >/dev/null 2>&1 & exec "$@" </dev/null 3<&-'
_VARIABLE = "FLUVIAL_KUBECONFIG"
STOP_SECONDS = 60


class LocalFleet:
    """Starts a hub and member clusters, which run until `stop`, the end of a `with` block, or the end of this process.

    Args:
        data_dir: Keeps the fleet's state, so that it can be started again. Default: a temporary directory.
        members: The names of the clusters. Default for a new fleet: one, named `local`.
        engines: The cache engines that runtimes may start, such as `vineyard`, as for `fluvial up --engine`.
        default: Point `$FLUVIAL_KUBECONFIG` at it, for `Client()`, `fluvial://` URLs and the command line.
        timeout: Seconds to wait for the start.

    Attributes:
        data_dir: Holds its state and `up.log`.
        kubeconfig: The administrator's credentials.
        server: The hub's URL.
        members: The names of the clusters.

    """

    def __init__(
        self,
        data_dir: StrPath | None = None,
        *,
        members: str | Iterable[str] | None = None,
        engines: str | Iterable[str] = (),
        default: bool = True,
        timeout: float = 120,
    ) -> None:
        command = [find_program(), "up", *(f"--engine={engine}" for engine in as_list(engines))]
        self._temporary, self._owner = data_dir is None, os.getpid()
        self.data_dir = (
            Path(tempfile.mkdtemp(prefix="fluvial-") if data_dir is None else data_dir).expanduser().resolve()
        )
        self.data_dir.mkdir(parents=True, exist_ok=True)
        self.kubeconfig = self.data_dir / "kubeconfig"
        command.append(f"--data-dir={self.data_dir}")
        if not self.kubeconfig.exists():
            command.append("--listen=127.0.0.1:0")
            members = "local" if members is None else members
        if members:
            command.append(f"--members={','.join(as_list(members))}")
        with open(self.data_dir / "up.log", "ab") as log:
            log_start = log.tell()
            # Start a new session, so that the fleet survives the interruption of a notebook cell.
            self._process = subprocess.Popen(
                ["/bin/sh", "-c", _TETHER, "sh", *command],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                env=os.environ | {"PATH": search_path(), "NO_COLOR": "1", _VARIABLE: str(self.kubeconfig)},
                start_new_session=True,
            )
        try:
            ready = json.loads(self._first_line(timeout, log_start))
        except BaseException:
            self._terminate()
            raise
        self.server: str = ready["address"]
        self.members: list[str] = ready["members"]
        self._previous = os.environ.get(_VARIABLE)
        if default:
            os.environ[_VARIABLE] = str(self.kubeconfig)
        atexit.register(self.stop)

    def __repr__(self) -> str:
        return f"<LocalFleet {self.server if self._process.poll() is None else 'stopped'} members={self.members}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def client(self, namespace: str | None = None) -> Client:
        """A client that is signed in as the administrator."""
        return Client(self.kubeconfig, namespace=namespace)

    def stop(self) -> None:
        """Stops the fleet. A temporary fleet also ends its processes, mounts and engines, and loses its directory."""
        if os.getpid() != self._owner:
            return
        atexit.unregister(self.stop)
        if os.environ.get(_VARIABLE) == str(self.kubeconfig):
            del os.environ[_VARIABLE]
            if self._previous:
                os.environ[_VARIABLE] = self._previous
        try:
            if self._temporary and self._process.poll() is None:
                self._release()
        finally:
            self._terminate()

    def _release(self) -> None:
        """Ends the fleet's processes, mounts and engines, which are designed to outlive their agent."""
        with suppress(FluvialError), self.client() as client:
            for kind in ("DataFlow", "DataProcess"):
                for run in client.list_resources(kind, "*"):
                    if run.spec.get("policy") in ("Cron", "OnEvent") or not run.status.get("finishedTime"):
                        run.patch({"spec": {"cancel": True}})
                        with suppress(FluvialError, ValueError):
                            client.get_run(run.name, run.namespace).wait(timeout=STOP_SECONDS)
            for mount in client.list_resources("DatasetMount", "*"):
                mount.delete(timeout=STOP_SECONDS)
            for dataset in client.list_datasets("*"):
                if dataset.status.get("engines"):
                    dataset.delete(timeout=STOP_SECONDS)
            deadline = time.monotonic() + STOP_SECONDS
            while any(self.data_dir.glob("members/*/engines/*/*.pid")) and time.monotonic() < deadline:
                time.sleep(0.05)

    def _first_line(self, timeout: float, log_start: int) -> bytes:
        assert self._process.stdout
        with selectors.DefaultSelector() as selector:
            selector.register(self._process.stdout, selectors.EVENT_READ)
            answered = selector.select(timeout)
        if answered and (line := self._process.stdout.readline()):
            return line
        log = (self.data_dir / "up.log").read_bytes()[log_start:].decode(errors="replace")
        within = "" if answered else f" within {timeout:g} s"
        raise NotReady(f"the fleet did not start{within}: {log.rpartition('error: ')[2][-2000:].strip()}")

    def _terminate(self) -> None:
        with self._process as process:
            process.terminate()
            try:
                process.wait(STOP_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()
        if not self._temporary:
            return
        # Keep the directory if something is mounted in it: deleting through a mount would delete the user's files.
        if any(mount.directory.is_relative_to(self.data_dir) for mount in _host.mount_points()):
            warnings.warn(f"{self.data_dir} is kept, because something is mounted in it", FluvialWarning, stacklevel=3)
        else:
            shutil.rmtree(self.data_dir, ignore_errors=True)
