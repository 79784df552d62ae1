"""A hub and its agents as processes on loopback, and the command line that talks to them."""

import json
import subprocess
import time
import uuid
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from .processes import Server, SetupError, environment, free_port, within
from .stores import Stores

# The time for what must succeed, on a busy machine.
PATIENCE = 90
PASSWORD = "--password=env:PASSWORD"


@cache
def has_option(program: Path, command: str, option: str) -> bool:
    return option in subprocess.run([program, command, "--help"], capture_output=True, text=True).stdout


@dataclass(frozen=True)
class Result:
    ok: bool
    output: bytes
    # The last line that the command printed, and all of them.
    message: str
    said: str = ""
    exit_status: int | None = None


class Fleet:
    def __init__(self, program: Path, directory: Path, stores: Stores | None, umask: int = -1) -> None:
        directory.mkdir()
        self.umask = umask
        self.program, self.directory, self.stores = program, directory, stores
        self.address = f"127.0.0.1:{free_port()}"
        self.kubeconfig = directory / "kubeconfig"
        self.env = environment(directory, FLUVIAL_KUBECONFIG=str(self.kubeconfig), PASSWORD="a-password-for-the-test")
        self.hub = self._hub("hub")
        self.agents: dict[str, Server] = {}

    def _hub(self, name: str) -> Server:
        command = [str(self.program), "hub", "run", f"--data-dir={self.directory / name}"]
        return Server(command, self.env, self.directory / "hub.log")

    def run(self, *arguments: str) -> Result:
        command = [str(self.program), *arguments]
        try:
            done = subprocess.run(
                command,
                env=self.env,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=2 * PATIENCE,
                umask=self.umask,
            )
        except subprocess.TimeoutExpired as error:
            raise SetupError(f"`fluvial {' '.join(arguments)}` did not end") from error
        said = (done.stdout + done.stderr).decode(errors="replace").strip()
        if arguments[0] != "query" or done.returncode:
            with (self.directory / "commands.log").open("a") as log:
                print(f"{time.strftime('%T')} fluvial {' '.join(arguments)}\n{said}\n[{done.returncode}]", file=log)
        return Result(done.returncode == 0, done.stdout, said.rpartition("\n")[2], said, done.returncode)

    def must(self, *arguments: str) -> bytes:
        result = self.run(*arguments)
        if not result.ok:
            raise SetupError(f"`fluvial {' '.join(arguments)}` failed: {result.message}")
        return result.output

    def query(self, sql: str) -> list[dict[str, Any]]:
        rows: list[dict[str, Any]] = json.loads(self.must("query", "-o", "json", sql))
        return rows

    def get(self, kind: str, name: str) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self.must("get", kind, name, "-o", "json"))
        return found

    def start(self) -> None:
        self.must("hub", "init", f"--data-dir={self.directory / 'hub'}", *self._listening())
        self.start_hub()
        self.join("a")

    def _listening(self) -> list[str]:
        return [f"--listen={self.address}", f"--kubeconfig={self.kubeconfig}"]

    def start_hub(self) -> None:
        self.hub.start()
        self.must("status", "--wait", f"--timeout={PATIENCE}s")

    def join(self, cluster: str) -> None:
        data = f"--data-dir={self.directory / cluster}"
        token = self.must("token", "create", "--cluster", cluster, "-o", "name").decode().strip()
        self.must("member", "join", f"--hub=https://{self.address}", f"--token={token}", data)
        command = [str(self.program), "member", "run", data, f"--listen=127.0.0.1:{free_port()}"]
        log = self.directory / f"{cluster}.log"
        self.agents[cluster] = Server(self._on_machine(cluster) + command, self.env, log, self.umask)
        self.start_agent(cluster)

    def _on_machine(self, cluster: str) -> list[str]:
        """The start of a command that runs on the agent's machine. Another one has other folders and identifiers."""
        if cluster != "b" or not (self.stores and self.stores.has_remote):
            return []
        local, identity = self.stores.local, uuid.uuid4()
        mounts = [(self.stores.remote, local), (local / "disk", local / "bind")]
        for file, text in [("/etc/machine-id", identity.hex), ("/proc/sys/kernel/random/boot_id", str(identity))]:
            if Path(file).exists():
                own = self.directory / Path(file).name
                own.write_text(f"{text}\n")
                mounts.append((own, Path(file)))
        script = "".join(f"mount --bind '{source}' '{target}' && " for source, target in mounts)
        return ["unshare", "--mount", "sh", "-c", script + 'exec "$@"', "sh"]

    def start_agent(self, cluster: str) -> None:
        self.agents[cluster].start()
        self.wait_for_state(cluster, "Ready")

    def wait_for_state(self, cluster: str, state: str) -> None:
        sql = f"select name from clusters where name = '{cluster}' and state = '{state}'"
        if not within(PATIENCE, lambda: self.query(sql)):
            raise SetupError(f"cluster {cluster} did not become {state}")

    def save(self) -> Path:
        file = self.directory / f"snapshot-{uuid.uuid4().hex[:8]}"
        self.must("hub", "snapshot", "save", str(file), PASSWORD)
        return file

    def restore(self, snapshot: Path, settle: str) -> None:
        self.hub.kill()
        self.kubeconfig.unlink()
        name = f"hub-{uuid.uuid4().hex[:8]}"
        options = [PASSWORD, f"--data-dir={self.directory / name}", f"--settle={settle}", *self._listening()]
        self.must("hub", "snapshot", "restore", str(snapshot), *options)
        self.hub = self._hub(name)
        self.start_hub()

    def upgrade(self, program: Path) -> None:
        """Kills every process, and starts it again with another program."""
        self.stop()
        for server in [self.hub, *self.agents.values()]:
            server.command = [program if word == str(self.program) else word for word in server.command]
        self.program = program
        self.start_hub()
        for cluster in self.agents:
            self.start_agent(cluster)

    def stop(self) -> None:
        for server in [*self.agents.values(), self.hub]:
            server.kill()
