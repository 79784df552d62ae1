#!/usr/bin/env python3
"""Upgrades a fleet of an earlier commit to this checkout, one process at a time and under load.

    ./test upgrade
    tests/upgrade.py [--from COMMIT] [--old PROGRAM] [--new PROGRAM]

The old program creates three hubs, two clusters, a copy, a cache, a backup, mirrors and mounts with open files. While
one thread writes to the hubs and another reads through a mount, the hubs and then the agents restart with the new
program. No read may fail, no acknowledged write may be lost, and no mirror may be copied again. Between the two steps,
the agents must keep what they have and get no new work. Needs root, for the mounts.

Two teams work before and after. At the end they get the grants that the warnings and the dry run name, and go on
without the grant `open`.
"""

import argparse
import hashlib
import http.client
import itertools
import json
import mmap
import os
import random
import re
import shlex
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
DEADLINE = 120
HUBS = ("hub-1", "hub-2", "hub-3")
MEMBERS = ("a", "b")
TEAMS = ("vision", "finance")


def build() -> Path:
    subprocess.run(["cargo", "build", "--locked", "--bin", "fluvial"], cwd=ROOT, check=True)
    return Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "debug/fluvial")


def build_commit(commit: str) -> Path:
    """The test bed keeps the program of an earlier commit, so a machine builds it only once."""
    full = subprocess.check_output(["git", "rev-parse", "--verify", f"{commit}^{{commit}}"], cwd=ROOT, text=True)
    install, name = ROOT / "tests/bed/install", f"fluvial-{full[:8]}"
    subprocess.run([install, name], check=True)
    return Path(subprocess.check_output([install, "--print-path"], text=True).strip(), name)


def free_address() -> str:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


def until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE
    while not condition():
        if time.monotonic() > deadline:
            raise RuntimeError(f"after {DEADLINE} s, still waiting for {what}")
        time.sleep(0.2)


def digests(folder: Path) -> dict[Path, bytes]:
    files = (file for file in folder.rglob("*") if file.is_file())
    return {file.relative_to(folder): hashlib.sha256(file.read_bytes()).digest() for file in files}


class Fleet:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.warnings = ""
        self.environment = os.environ | {"FLUVIAL_KUBECONFIG": f"{folder}/kubeconfig", "XDG_CACHE_HOME": str(folder)}

    def run(self, program: Path, line: str, *more: str) -> str:
        command = [str(program), *line.split(), *more]
        done = subprocess.run(
            command, cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=300, check=False
        )
        if done.returncode:
            raise RuntimeError(f"{program} {line}: {done.stderr.strip()}")
        self.warnings += done.stderr
        return done.stdout

    def start(self, program: Path, name: str) -> None:
        self.stop(name)
        command = [str(program), "hub" if name in HUBS else "member", "run", "--data-dir", str(self.folder / name)]
        with (self.folder / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)

    def stop(self, name: str) -> None:
        if process := self.processes.pop(name, None):
            process.terminate()
            if code := process.wait(DEADLINE):
                raise RuntimeError(f"{name} exited with {code}")

    def cluster(self, program: Path, name: str) -> dict[str, object]:
        status: dict[str, object] = json.loads(self.run(program, f"get cluster {name} -o json")).get("status", {})
        return status


def passes_probe(address: str) -> bool:
    """Whether a rolling update of the hubs' chart would go on to the next hub."""
    hub = http.client.HTTPSConnection(address, timeout=10, context=ssl._create_unverified_context())
    with closing(hub), suppress(OSError):
        hub.request("GET", "/readyz?rolling")
        return hub.getresponse().status == http.client.OK
    return False


def create(fleet: Fleet, old: Path) -> list[str]:
    """Starts a fleet with data. Returns the hubs' addresses."""
    addresses = [free_address() for _ in HUBS]
    fleet.run(old, f"hub init --data-dir hub-1 --listen {addresses[0]} --kubeconfig kubeconfig")
    fleet.start(old, "hub-1")
    fleet.run(old, "status --wait")
    for name, address in zip(HUBS[1:], addresses[1:], strict=True):
        token = fleet.run(old, "token create --hub")
        fleet.run(old, f"hub join --hub https://{addresses[0]} --data-dir {name} --listen {address} --token", token)
        fleet.start(old, name)
    fleet.run(old, "status --wait --hubs 3")
    for name in MEMBERS:
        token = fleet.run(old, f"token create --cluster {name}")
        fleet.run(old, f"member join --hub https://{addresses[0]} --data-dir {name} --token", token)
        fleet.start(old, name)
    until("the agents", lambda: all(fleet.cluster(old, name).get("state") == "Ready" for name in MEMBERS))
    for number in range(200):
        file = fleet.folder / f"source/{number % 10}/file {number}"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(random.randbytes(random.choice([0, 100, 50_000, 2_000_000])))
    (fleet.folder / "password").write_text("a long password")
    for line in (
        "dataset create set --mount ./source --wait",
        f"storage create archive --cluster b --uri {fleet.folder}/archive",
        "migrate set --to archive --wait",
        "placement create near --dataset set --cluster b --wait",
        f"repository create safe --cluster b --uri {fleet.folder}/backups --password file:password",
        "backup set --repository safe --wait",
        "mount set ./mounted --cluster b --detach",
    ):
        fleet.run(old, line)
    return addresses


def inodes(folder: Path) -> dict[Path, tuple[int, int]]:
    """Changes for a file that is written again, even with the same contents and time."""
    return {path: (path.stat().st_ino, path.stat().st_ctime_ns) for path in folder.rglob("*") if path.is_file()}


def create_mirrors(fleet: Fleet, old: Path) -> Callable[[Path], None]:
    """Makes a mirror that keeps a tag, a followed mirror and a cutover. Returns their check for the new program."""
    folder, names = fleet.folder, ("tagged", "followed", "moved")
    fleet.run(old, f"storage create mirrors --cluster b --uri {folder}/mirrors")
    for name in names:
        (folder / name).mkdir()
        for number in range(5):
            (folder / name / f"file {number}").write_text(f"{name} {number}")
        fleet.run(old, f"dataset create {name} --mount ./{name} --wait")
        fleet.run(old, f"sync {name} --to mirrors --path {name} --wait")
    fleet.run(old, "dataset tag tagged first")
    first = digests(folder / "tagged")
    (folder / "tagged/file 0").write_text("changed after the tag")
    fleet.run(old, "sync tagged --to mirrors --path tagged --wait")
    fleet.run(old, "sync followed --to mirrors --path followed --follow --interval 2s --wait")
    fleet.run(old, "cutover moved --to mirrors --path moved")
    before = {path: inode for name in names for path, inode in inodes(folder / "mirrors" / name).items()}

    def check(new: Path) -> None:
        for name in ("tagged", "followed", "mirrors/moved"):
            (folder / name / "added").write_text("after the upgrade")
        fleet.run(new, "sync tagged --to mirrors --path tagged --wait")
        until("the follower", (folder / "mirrors/followed/added").exists)
        fleet.run(new, "dataset rescan moved --wait")
        fleet.run(new, "verify tagged")
        for reference, expected in (
            ("tagged@first", first),
            ("tagged", digests(folder / "mirrors/tagged")),
            ("moved", digests(folder / "mirrors/moved")),
        ):
            fleet.run(new, f"dataset cp {reference}:/ ./copy-of-{reference}")
            if digests(folder / f"copy-of-{reference}") != expected:
                raise RuntimeError(f"{reference} differs")
        now = inodes(folder / "mirrors")
        if again := [str(path) for path, inode in before.items() if now.get(path) != inode]:
            raise RuntimeError(f"these were copied again: {again}")
        print(f"a tag, a follower and a cutover go on; none of their {len(before)} files was copied again")

    return check


class Team:
    """An editor of one namespace with a follower, a cutover, a cache and a mount."""

    def __init__(self, fleet: Fleet, old: Path, name: str, cluster: str) -> None:
        self.fleet, self.program, self.name, self.cluster, self.folder = fleet, old, name, cluster, fleet.folder / name
        fleet.run(old, f"namespace create {name}")
        fleet.run(old, f"user create {name} -f {name}.kubeconfig")
        binding = {
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "RoleBinding",
            "metadata": {"name": "editors", "namespace": name},
            "roleRef": {"kind": "ClusterRole", "name": "edit"},
            "subjects": [{"kind": "User", "name": name}],
        }
        (fleet.folder / "binding.json").write_text(json.dumps(binding))
        fleet.run(old, "apply -f binding.json")
        for dataset in ("live", "moved"):
            (self.folder / dataset).mkdir(parents=True)
            (self.folder / dataset / "first").write_text(name)
            self.run(f"dataset create {dataset} --mount {self.folder}/{dataset} --access-mode ReadWriteMany --wait")
        self.run(f"sync live --to mirrors --path live-of-{name} --follow --interval 2s --wait")
        self.run("cutover moved --to mirrors")
        self.run(f"placement create near --dataset live --cluster {cluster} --wait")
        self.run(f"mount live {self.folder}/mounted --cluster {cluster} --read-only --detach")

    def run(self, line: str, *more: str) -> str:
        return self.fleet.run(self.program, f"--kubeconfig {self.name}.kubeconfig {line} -n {self.name}", *more)

    def work(self, stage: str) -> None:
        """Adds a file, and follows it through everything that the team uses."""
        file, restored = self.folder / "live" / stage, self.folder / "restored"
        file.write_text(stage)
        self.run("dataset rescan live --wait")
        self.run(f"dataset cp {file} moved:{stage}")
        self.run("migrate moved --to archive --wait")
        self.run(f"process live --cluster {self.cluster} --wait", "--", "grep", stage, f"/data/{stage}")
        self.run("backup live --repository safe --wait")
        self.run(f"restore live --repository safe --cluster b --directory {restored} --wait")
        mirrors = (self.fleet.folder / "mirrors" / path for path in (f"live-of-{self.name}", f"{self.name}.moved"))
        for copy in (folder / stage for folder in (restored, self.folder / "mounted", *mirrors)):
            until(str(copy), copy.exists)
            if copy.read_text() != stage:
                raise RuntimeError(f"{copy} differs")
        restored.rename(self.folder / f"restored-{stage}")


def grant_commands(text: str) -> set[str]:
    return set(re.findall(r"fluvial (namespace allow [^`\n]+)", text))


def trusted_datasets(fleet: Fleet, new: Path) -> set[tuple[str, str]]:
    """The namespace and name of each trusted dataset in the administrator's namespace."""
    datasets = [item["metadata"] for item in json.loads(fleet.run(new, "get datasets -o json"))["items"]]
    trusted = [dataset for dataset in datasets if dataset.get("annotations", {}).get("fluvial.io/trusted") == "true"]
    return {(dataset["namespace"], dataset["name"]) for dataset in trusted}


def separate(fleet: Fleet, new: Path, teams: list[Team]) -> None:
    """Runs the commands of the warnings and of the dry run, and deletes the grant `open`."""
    dry_run = "delete accessgrant open --dry-run"
    granted = set[str]()
    for origin, text in (("warnings", fleet.warnings), ("dry run", fleet.run(new, dry_run))):
        commands = sorted(map(shlex.split, grant_commands(text)))
        if missing := set(TEAMS) - {command[2] for command in commands}:
            raise RuntimeError(f"no grant for {sorted(missing)} in the {origin}: {text}")
        for command in commands:
            print(f"from the {origin}: fluvial {shlex.join(command)}", flush=True)
            fleet.run(new, "", *command)
            granted.add(command[2])
    if left := grant_commands(fleet.run(new, dry_run)):
        raise RuntimeError(f"the dry run still asks for {left}")
    fleet.run(new, "storage move-keys")
    fleet.run(new, "delete accessgrant open")
    for team, other in zip(teams, reversed(teams), strict=True):
        team.work("separated")
        try:
            team.run(f"dataset create theirs --mount {other.folder}/live")
        except RuntimeError as error:
            if "is not granted" not in str(error):
                raise
        else:
            raise RuntimeError(f"{team.name} may still use the folder of {other.name}")
    # If the old release had grants, the administrator's datasets are trusted. They need no grant, but are listed.
    excused = set() if "default" in granted else trusted_datasets(fleet, new)
    rows = json.loads(fleet.run(new, "query -o json", "select * from outside_grants"))
    if outside := [row for row in rows if (row["namespace"], row["dataset"]) not in excused]:
        raise RuntimeError(f"these are outside the grants: {outside}")
    print("both teams go on without the grant open", flush=True)


@contextmanager
def under_load(*steps: Callable[[], None]) -> Iterator[None]:
    """Repeats each step in a thread of its own. The first error of each is raised at the end."""
    stop = threading.Event()

    def repeat(step: Callable[[], None]) -> None:
        while not stop.wait(0.02):
            step()

    with ThreadPoolExecutor() as threads:
        running = [threads.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            stop.set()
        for thread in running:
            thread.result()


def refusal(fleet: Fleet, program: Path, line: str) -> str:
    """The error of a command that must fail."""
    try:
        fleet.run(program, line)
    except RuntimeError as error:
        return str(error)
    raise RuntimeError(f"{program} {line} has succeeded")


def hold_files(fleet: Fleet, old: Path, files: ExitStack) -> Callable[[Path], None]:
    """Opens files for reading and writing in two mounts. Returns their check for the new program."""
    folder = fleet.folder
    for name in ("model", "notes"):
        (folder / name).mkdir()
    contents = {name: random.randbytes(3_000_000) for name in ("read", "unread", "mapped")}
    for name, data in contents.items():
        (folder / "model" / name).write_bytes(data)
    fleet.run(old, "dataset create model --mount ./model --wait")
    fleet.run(old, "dataset create notes --mount ./notes --access-mode ReadWriteMany --wait")
    for name in ("model", "notes"):
        fleet.run(old, f"mount {name} ./{name}-mount --cluster a --detach")
    (folder / "model-mount/read").read_bytes()
    opened = {name: files.enter_context((folder / "model-mount" / name).open("rb", buffering=0)) for name in contents}
    mapped = files.enter_context(mmap.mmap(opened["mapped"].fileno(), 0, prot=mmap.PROT_READ))
    listing = files.enter_context(os.scandir(folder / "model-mount"))
    note = files.enter_context((folder / "notes-mount/note").open("wb", buffering=0))
    note.write(b"before, ")

    def check(new: Path) -> None:
        def is_replaced(dataset: str) -> bool:
            mounts = json.loads(fleet.run(new, "get datasetmounts -o json"))["items"]
            [process] = [mount["status"].get("process") for mount in mounts if mount["spec"]["dataset"] == dataset]
            program = Path(f"/proc/{process}/exe")
            return program.exists() and program.samefile(new)

        until("the new process of the read-only mount", lambda: is_replaced("model"))
        if any(opened[name].read() != data for name, data in contents.items()) or mapped[:] != contents["mapped"]:
            raise RuntimeError("a file that was open during the upgrade differs")
        if {entry.name for entry in listing} != contents.keys():
            raise RuntimeError("a directory that was open during the upgrade differs")
        if is_replaced("notes"):
            raise RuntimeError("the process of a writable mount was replaced while a file was being written")
        note.write(b"and after")
        files.close()
        until("the new process of the writable mount", lambda: is_replaced("notes"))
        (folder / "notes-mount/next").write_text("next")
        if [(folder / "notes" / name).read_text() for name in ("note", "next")] != ["before, and after", "next"]:
            raise RuntimeError("a file that was written during the upgrade differs")
        for name in ("model", "notes"):
            fleet.run(new, f"unmount ./{name}-mount")
        print("open files, a mapping and a half-written file have survived", flush=True)

    return check


def check_old_agents(fleet: Fleet, old: Path, new: Path) -> None:
    """Checks new hubs with old agents and an old command line. Leaves a sync that must wait for the upgrade."""
    if "upgrade" not in (error := refusal(fleet, old, "get datasets")):
        raise RuntimeError(f"the old command line is not told to upgrade: {error}")
    for name in MEMBERS:
        until(f"agent {name}", lambda name=name: fleet.cluster(new, name).get("state") == "NeedsUpgrade")  # type: ignore[misc]
        if f'upgrade the agent of cluster \\"{name}\\"' not in (status := json.dumps(fleet.cluster(new, name))):
            raise RuntimeError(f"cluster {name} does not say what to upgrade: {status}")
    fleet.run(new, "sync set --to mirrors --path waiting")
    until("the sync to say what it waits for", lambda: "upgrade" in fleet.run(new, "get datamigrates -o json"))
    if (fleet.folder / "mirrors/waiting").exists():
        raise RuntimeError("an old agent has got new work")


def upgrade(fleet: Fleet, old: Path, new: Path, files: ExitStack) -> None:
    addresses, folder = create(fleet, old), fleet.folder
    check_mirrors, check_files = create_mirrors(fleet, old), hold_files(fleet, old, files)
    teams = [Team(fleet, old, *names) for names in zip(TEAMS, MEMBERS, strict=True)]
    for team in teams:
        team.work("before")
    expected, written, reads = digests(folder / "source"), list[str](), list[Path]()
    attempts = itertools.count()

    def write() -> None:
        # Writes pause while the majority of the hubs changes sides.
        for program in (new, old):
            name = f"load-{next(attempts)}"
            with suppress(RuntimeError):
                fleet.run(program, f"namespace create {name}")
                written.append(name)
                return

    def read() -> None:
        reads.append(path := random.choice(list(expected)))
        if hashlib.sha256((folder / "mounted" / path).read_bytes()).digest() != expected[path]:
            raise RuntimeError(f"{path} differs in the mount")

    with under_load(write, read):
        for name, address in zip(HUBS, addresses, strict=True):
            fleet.start(new, name)
            until(f"the probe of {name}", partial(passes_probe, address))
            print(f"{name} is upgraded; {len(written)} writes and {len(reads)} reads so far", flush=True)
        fleet.run(new, "status --wait --hubs 3")
        count = len(written)
        until("writes", lambda: len(written) > count)
        check_old_agents(fleet, old, new)
        for name in MEMBERS:
            fleet.stop(name)
            log = folder / f"{name}.log"
            log.rename(folder / f"{name}-old.log")
            fleet.start(new, name)
            until(f"agent {name}", lambda log=log: "is connected" in log.read_text())  # type: ignore[misc]
            fleet.run(new, "dataset rescan set --wait")
            print(f"agent {name} is upgraded; {len(written)} writes and {len(reads)} reads so far", flush=True)
        check_files(new)
        for team in teams:
            team.program = new
            team.work("upgraded")
        separate(fleet, new, teams)

    stored = {item["metadata"]["name"] for item in json.loads(fleet.run(new, "get namespaces -o json"))["items"]}
    if lost := set(written) - stored:
        raise RuntimeError(f"acknowledged writes were lost: {sorted(lost)}")
    check_mirrors(new)
    fleet.run(new, "verify set")
    fleet.run(new, "dataset tag set before --allow-loss")
    fleet.run(new, f"restore set --repository safe --cluster b --directory {folder}/restored --wait")
    fleet.run(new, "dataset cp set:/ ./copied")
    for name in ("mounted", "restored", "copied", "mirrors/waiting"):
        if digests(folder / name) != expected:
            raise RuntimeError(f"{name} differs from the source")
    (folder / "source/added").write_text("after the upgrade")
    fleet.run(new, "dataset rescan set --wait")
    fleet.run(new, "migrate set --to archive --wait")
    until("the old mount to show the new version", (folder / "mounted/added").exists)
    if (folder / "mounted/added").read_text() != "after the upgrade":
        raise RuntimeError("the new file differs in the old mount")
    fleet.run(new, "unmount ./mounted")
    for team in teams:
        team.run(f"unmount {team.folder}/mounted")
    print(f"upgraded: {len(written)} writes and {len(reads)} reads, none lost; copy, backup and mount are intact")


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--from", dest="commit", default="9ee17eff", help="the commit to build as the old program")
    arguments.add_argument("--old", type=Path, help="use this old program instead")
    arguments.add_argument("--new", type=Path, help="use this new program instead of building the checkout")
    given = arguments.parse_args()
    if os.geteuid() != 0:
        sys.exit("the upgrade test mounts a dataset, which needs root")
    old, new = (given.old or build_commit(given.commit)).resolve(), (given.new or build()).resolve()
    with tempfile.TemporaryDirectory(prefix="fluvial-upgrade-") as name:
        fleet = Fleet(Path(name))
        try:
            with ExitStack() as files:
                upgrade(fleet, old, new, files)
        except (RuntimeError, OSError, subprocess.TimeoutExpired) as error:
            for log in sorted(fleet.folder.glob("*.log")):
                print(f"== {log.name}", *log.read_text().splitlines()[-15:], sep="\n", file=sys.stderr)
            sys.exit(f"the upgrade failed: {error}")
        finally:
            for process in fleet.processes.values():
                process.kill()
                process.wait()
            mounts = [fleet.folder / owner / "mounted" for owner in (".", *TEAMS)]
            mounts += fleet.folder.glob("*-mount")
            subprocess.run(["umount", "--lazy", *mounts], stderr=subprocess.DEVNULL, check=False)


if __name__ == "__main__":
    main()
