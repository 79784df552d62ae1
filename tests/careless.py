#!/usr/bin/env python3
"""Runs one team's careless scripts against three small hubs, and requires that another team is served throughout.

    tests/careless.py PROGRAM [--minutes 10]

Each hub has 1 GiB of memory and 256 MiB of disk. Afterwards the careless team deletes its objects, and must be able to
work again without an administrator. Needs root, for the disks.
"""

import argparse
import collections
import http.client
import itertools
import json
import os
import random
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

from sequences.processes import Server, enter_mount_namespace, environment, free_port, within

QUERY = "/apis/fluvial.io/v1alpha1/query"
DATASETS = "/apis/data.fluid.io/v1alpha1/namespaces/{}/datasets"
FLOWS = "/apis/fluvial.io/v1alpha1/namespaces/careless/dataflows"
OWN = DATASETS.format("careless")
JSON = "application/json"
PATCH = "application/merge-patch+json"
NUMBERS = "with recursive n(i) as (select 1 union all select i + 1 from n where i < {}) "
UNREAD_CONNECTIONS = 150

# An HTTP status, or the name of an error.
Status = int | str
Script = Callable[[int], Status]
Document = dict[str, object]


class Fleet:
    def __init__(self, program: Path, folder: Path, cleanup: ExitStack) -> None:
        self.program = program
        self.folder = folder
        self.env = environment(folder, FLUVIAL_KUBECONFIG=str(folder / "admin"))
        self.ports = [free_port() for _ in range(3)]
        self.hubs = [self.start_hub(port, cleanup) for port in self.ports]
        self.run("status --wait --hubs 3")
        self.tls = ssl.create_default_context(cafile=folder / f"{self.ports[0]}/hub/ca.pem")

    def run(self, line: str, text: str = "") -> str:
        return subprocess.check_output([self.program, *line.split()], env=self.env, input=text, text=True).strip()

    def start_hub(self, port: int, cleanup: ExitStack) -> Server:
        disk = self.folder / str(port)
        disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256m", "none", disk], check=True)
        cleanup.callback(lambda: subprocess.run(["umount", disk], check=False))
        place = f"--data-dir {disk}/hub --listen 127.0.0.1:{port}"
        if port == self.ports[0]:
            self.run(f"hub init {place} --separate-teams=false --kubeconfig {self.folder}/admin")
        else:
            self.run("status --wait")
            token = self.run("token create --hub -o name")
            self.run(f"hub join {place} --hub 127.0.0.1:{self.ports[0]} --token {token}")
        command = [
            "prlimit",
            f"--data={1 << 30}",
            "--core=0",
            str(self.program),
            "hub",
            "run",
            f"--data-dir={disk}/hub",
        ]
        hub = Server(command, self.env, disk.with_suffix(".log"))
        hub.start()
        cleanup.callback(hub.kill)
        return hub

    def editor(self, name: str, team: str) -> User:
        kubeconfig = self.run(f"user create {name} --token")
        group = "rbac.authorization.k8s.io"
        binding = {
            "apiVersion": f"{group}/v1",
            "kind": "RoleBinding",
            "metadata": {"name": name, "namespace": team},
            "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "edit"},
            "subjects": [{"apiGroup": group, "kind": "User", "name": name}],
        }
        self.run("apply -f -", json.dumps(binding))
        user = User(self, re.findall(r"token: (\S+)", kubeconfig)[0])
        assert within(30, lambda: all(user.ask("GET", DATASETS.format(team)) == 200 for _ in range(10)))
        return user

    def usage(self) -> Iterator[str]:
        for port, hub in zip(self.ports, self.hubs, strict=True):
            status = Path(f"/proc/{hub.process.pid}/status").read_text() if hub.process and hub.is_running else ""
            peak = re.search(r"VmHWM:\s*(\d+)", status)
            disk = shutil.disk_usage(self.folder / str(port)).used >> 20
            yield f"{disk} MiB of disk, at most {int(peak[1]) >> 10} MiB of memory" if peak else "ended"


class User:
    def __init__(self, fleet: Fleet, token: str) -> None:
        self.fleet = fleet
        self.token = token
        self.unread: collections.deque[http.client.HTTPSConnection] = collections.deque(maxlen=UNREAD_CONNECTIONS)

    def ask(
        self, method: str, path: str, body: Document | str | None = None, media_type: str = JSON, reads: bool = True
    ) -> Status:
        """Asks any hub, and returns the status. Without `reads`, the connection stays open with its answer unread."""
        port = random.choice(self.fleet.ports)
        connection = http.client.HTTPSConnection("127.0.0.1", port, context=self.fleet.tls, timeout=30)
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": media_type}
        try:
            connection.request(method, path, json.dumps(body) if isinstance(body, dict) else body, headers)
            answer = connection.getresponse()
            if reads or answer.status != 200:
                with closing(connection):
                    answer.read()
            else:
                self.unread.append(connection)
        except (OSError, http.client.HTTPException) as error:
            return type(error).__name__
        return answer.status


def dataset(name: str, note_bytes: int) -> Document:
    metadata = {"name": name, "annotations": {"note": os.urandom(note_bytes // 2).hex()}}
    return {"metadata": metadata, "spec": {"mounts": [{"name": "data", "mountPoint": f"local:///data/{name}"}]}}


def label(number: int) -> Document:
    return {"metadata": {"labels": {"seen": str(number)}}}


def flow(number: int) -> Document:
    script = {"image": "none", "command": ["sh"], "source": "echo ${parameters.files}\n" * 4000}
    spec = {"dataset": {"name": "large", "mountPath": "/data"}, "processor": {"script": script}}
    steps = [{"name": "work", "kind": "DataProcess", "spec": spec}]
    return {"metadata": {"name": f"f{number}"}, "spec": {"parameters": {"files": "a" * 200_000}, "steps": steps}}


def careless_scripts(ann: User, bob: User) -> dict[str, Script]:
    aliases = f"sql: &a {'a' * 100_000}\nmore: [{'*a,' * 30_000}]"
    large: Document = {"sql": NUMBERS.format(4000) + "select repeat('a', 10000) from n"}
    slow: Document = {"sql": NUMBERS.format(10**12) + "select count(*) from n"}
    return {
        "edits": lambda n: ann.ask("PATCH", f"{OWN}/large", label(n), PATCH),
        "large objects": lambda n: bob.ask("POST", OWN, dataset(f"d{n}", 200_000)),
        "aliases": lambda _: ann.ask("POST", QUERY, aliases, "application/yaml"),
        "flows": lambda n: ann.ask("POST", FLOWS, flow(n)),
        "unread results": lambda _: bob.ask("POST", QUERY, large, reads=False),
        "unread watches": lambda _: ann.ask("GET", f"{OWN}?watch=true", reads=False),
        "unread lists": lambda _: bob.ask("GET", OWN, reads=False),
        "slow queries": lambda _: ann.ask("POST", QUERY, slow),
    }


def ordinary_work(user: User) -> dict[str, Script]:
    path = DATASETS.format("other")

    def edit(number: int) -> Status:
        """Tries once more after an unknown outcome, since hubs that wait for a busy machine may hold an election."""
        status = user.ask("PATCH", f"{path}/small", label(number), PATCH)
        return user.ask("PATCH", f"{path}/small", label(number), PATCH) if status == 504 else status

    return {
        "the other team's lists": lambda _: user.ask("GET", path),
        "the other team's queries": lambda _: user.ask("POST", QUERY, {"sql": "select name from datasets"}),
        "the other team's edits": edit,
    }


def repeat(script: Script, stop: threading.Event) -> tuple[collections.Counter[Status], float]:
    """Returns how often each status was seen, and the longest wait."""
    statuses: collections.Counter[Status] = collections.Counter()
    longest = 0.0
    for number in itertools.takewhile(lambda _: not stop.wait(0.2), itertools.count()):
        began = time.monotonic()
        statuses[script(number)] += 1
        longest = max(longest, time.monotonic() - began)
    return statuses, longest


def faults(fleet: Fleet, minutes: float) -> Iterator[str]:
    for team in ("careless", "other"):
        fleet.run(f"namespace create {team}")
    ann, bob = (fleet.editor(name, "careless") for name in ("ann", "bob"))
    other = fleet.editor("eve", "other")
    assert ann.ask("POST", OWN, dataset("large", 200_000)) == 201
    assert other.ask("POST", DATASETS.format("other"), dataset("small", 10)) == 201
    ordinary = ordinary_work(other)
    scripts = careless_scripts(ann, bob) | ordinary
    stop = threading.Event()
    with ThreadPoolExecutor(len(scripts)) as pool:
        runs = {name: pool.submit(repeat, script, stop) for name, script in scripts.items()}
        try:
            if within(60 * minutes, lambda: not all(hub.is_running for hub in fleet.hubs)):
                yield "a hub has ended"
        finally:
            stop.set()
    for name, run in runs.items():
        statuses, longest = run.result()
        print(f"{name}: {dict(statuses)}, within {longest:.1f} s")
        if name in ordinary and set(statuses) != {200}:
            yield f"not all of {name} were served"
    print("under load:", "; ".join(fleet.usage()))
    if not within(180, lambda: ann.ask("DELETE", OWN) == 200):
        yield "the careless team cannot delete its objects"
    if not within(180, lambda: bob.ask("POST", OWN, dataset("again", 200_000)) == 201):
        yield "the careless team cannot write again"
    print("afterwards:", "; ".join(fleet.usage()))
    fleet.run("status --wait --hubs 3")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("--minutes", type=float, default=10)
    arguments = parser.parse_args()
    if not enter_mount_namespace():
        sys.exit("the hubs' disks cannot be mounted: run this as root")
    folder = Path(tempfile.mkdtemp(prefix="careless-"))
    with ExitStack() as cleanup:
        found = list(faults(Fleet(arguments.program.resolve(), folder, cleanup), arguments.minutes))
    if found:
        sys.exit(f"FAILED: {'; '.join(found)}. The logs are in {folder}")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
