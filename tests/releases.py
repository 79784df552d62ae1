#!/usr/bin/env python3
"""Proves that what each release has stored opens in this build.

    tests/releases.py make COMMIT PROGRAM
    tests/releases.py open COMMIT PROGRAM [--from-snapshot]

`make` runs the program of a release, and packs what it leaves on disk into tests/releases/COMMIT.tar.xz: a hub's and an
agent's data directory, a snapshot, a MinIO with the sources, and the copies. The fleet has a copy, a cache, a backup,
an interrupted pass and, as far as the release knows them, mirrors that keep a tag, a follower and a rule. Its keys are
for this test alone.

`open` kills the given program again and again while it migrates those directories, and then lets it work. Everything
must go on, and only new files may be fetched from the sources.

Both run in namespaces of their own, so that the paths, ports and host name in the stored data are the same everywhere.
"""

import argparse
import asyncio
import fcntl
import hashlib
import json
import os
import re
import shutil
import socket
import sqlite3
import struct
import subprocess
import sys
import threading
import time
from contextlib import closing
from pathlib import Path

from upgrade import DEADLINE, until

ARCHIVES = Path(__file__).resolve().parent / "releases"
HOME = Path("/srv")
HUB, PROXY_PORT, MINIO_PORT = "127.0.0.1:7461", 9000, 9001
ACCESS_KEY, SECRET_KEY = "fixture", "fixture-secret"
ACCOUNT = (
    f"--option endpoint=http://127.0.0.1:{PROXY_PORT} --option region=us-east-1 "
    f"--secret-option access_key_id={ACCESS_KEY} --secret-option secret_access_key={SECRET_KEY}"
)
NAMES = [f"part-{number % 2}/file-{number}" for number in range(6)]
# The interrupted pass never gets these two files.
HELD = {f"interrupted/{name}" for name in NAMES[-2:]}


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise RuntimeError(f"{what}: expected {expected}, found {found}")


def contents(folder: Path) -> dict[str, str]:
    """The user's files in a folder, without Fluvial's own."""
    names = (str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file())
    return {name: (folder / name).read_text() for name in names if ".fluvial" not in name}


def first_version(dataset: str) -> dict[str, str]:
    return {name: f"{name} of {dataset}\n" * 50 for name in NAMES}


class Store:
    """A MinIO, behind a proxy that records each fetch from the bucket `sources` and can hold it back."""

    def __init__(self) -> None:
        self.fetched: set[str] = set()
        self.held: set[str] = set()
        environment = os.environ | {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY}
        command = ["minio", "server", "--quiet", "--address", f"127.0.0.1:{MINIO_PORT}", "minio"]
        with Path("minio.log").open("ab") as log:
            self.minio = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        listener = socket.create_server(("127.0.0.1", PROXY_PORT))
        threading.Thread(target=asyncio.run, args=[self.serve(listener)], daemon=True).start()
        until("MinIO", lambda: self.request("GET", "") is not None)

    async def serve(self, listener: socket.socket) -> None:
        await (await asyncio.start_server(self.relay, sock=listener)).serve_forever()

    async def relay(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            while data := await reader.read(1 << 16):
                # A request with a query asks for a listing or for tags.
                if fetch := re.match(rb"GET /sources/([^? ]+) ", data):
                    if (key := fetch[1].decode()) in self.held:
                        return
                    if ".fluvial" not in key:
                        self.fetched.add(key)
                writer.write(data)
            writer.close()

        answers, server = await asyncio.open_connection("127.0.0.1", MINIO_PORT)
        await asyncio.gather(forward(requests, server), forward(answers, client), return_exceptions=True)

    def request(self, method: str, path: str, body: str = "") -> str | None:
        signing = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{ACCESS_KEY}:{SECRET_KEY}"]
        signing += ["--header", f"x-amz-content-sha256: {hashlib.sha256(body.encode()).hexdigest()}"]
        command = ["curl", "-sf", "-X", method, *signing, "--data-binary", body, f"127.0.0.1:{MINIO_PORT}/{path}"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        return None if done.returncode else done.stdout

    def put(self, path: str, body: str = "") -> None:
        expect(f"MinIO's answer to PUT {path}", self.request("PUT", path, body), "")

    def copy_of(self, dataset: str) -> dict[str, str | None]:
        """The files that `migrate` has written for a dataset into the bucket `copies`."""
        folders = Path("minio/copies/default", dataset).glob("*/")
        files = ((folder, name) for folder in folders for name in NAMES if (folder / name).exists())
        return {name: self.request("GET", f"{folder.relative_to('minio')}/{name}") for folder, name in files}


class Fleet:
    """A hub, and the agent of the cluster `lab`."""

    def __init__(self, program: Path, hub_options: str) -> None:
        self.program = program
        self.commands = {"hub": f"hub run --data-dir hub {hub_options}", "agent": "member run --data-dir agent"}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def run(self, line: str, *more: str) -> str:
        command = [str(self.program), *line.split(), *more]
        done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE, check=False)
        if done.returncode:
            raise RuntimeError(f"fluvial {line}: {done.stdout}{done.stderr}".strip())
        return done.stdout

    def succeeds(self, line: str) -> bool:
        try:
            self.run(line)
        except RuntimeError:
            return False
        return True

    def status(self, kind: str, name: str) -> dict[str, object]:
        status: dict[str, object] = json.loads(self.run(f"get {kind} {name} -o json")).get("status", {})
        return status

    def start(self, name: str) -> None:
        with Path(f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen([self.program, *self.commands[name].split()], stderr=log)

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        expect(f"the exit status of the {name} before it was killed", process.poll(), None)
        process.kill()
        process.wait()

    def kill_while_migrating(self, name: str) -> None:
        """Kills a starting process later each time, and at once when it has moved some blocks into the database."""
        for attempt in range(10):
            block_folders = len(list(Path(name).glob("blocks/??")))
            self.start(name)
            deadline = time.monotonic() + 0.02 * 1.5**attempt
            while time.monotonic() < deadline and len(list(Path(name).glob("blocks/??"))) == block_folders:
                time.sleep(0.001)
            self.kill(name)


def make(program: Path, archive: Path) -> None:
    # The certificates have expired by the time of any test, as those of a machine that was off for weeks.
    store, fleet = Store(), Fleet(program, "--certificate-lifetime 10m")
    store.put("sources")
    store.put("copies")
    Path("password").write_text("a long password")
    fleet.run(f"hub init --data-dir hub --listen {HUB} --kubeconfig kubeconfig")
    fleet.start("hub")
    until("the hub", lambda: fleet.succeeds("get namespaces"))
    token = next(word for word in fleet.run("token create --cluster lab").split() if word.startswith("fluvial."))
    fleet.run(f"member join --hub https://{HUB} --data-dir agent --token {token}")
    fleet.start("agent")
    until("the agent", lambda: fleet.status("cluster", "lab").get("state") == "Ready")
    fleet.run(f"storage create disk --cluster lab --uri {HOME}/disk")
    fleet.run(f"storage create bucket --cluster lab --uri s3://copies {ACCOUNT}")

    def create(dataset: str, *lines: str) -> None:
        for name, text in first_version(dataset).items():
            store.put(f"sources/{dataset}/{name}", text)
        for line in (f"dataset create {dataset} --mount s3://sources/{dataset} {ACCOUNT} --wait", *lines):
            fleet.run(line)

    fleet.run(f"repository create safe --cluster lab --uri {HOME}/backups --password file:password")
    create("copied", "migrate copied --to disk --wait", "backup copied --repository safe --wait")
    create("cached", "placement create near --dataset cached --cluster lab --wait")
    if fleet.succeeds("sync --help"):
        syncs = [f"sync mirrored --to {storage} --path mirrored --wait" for storage in ("disk", "bucket")]
        create("mirrored", *syncs, "dataset tag mirrored first")
        store.put(f"sources/mirrored/{NAMES[0]}", "changed")
        for line in syncs:
            fleet.run(line)
        create("followed", "sync followed --to disk --path followed --follow --interval 2s --wait")
    if fleet.succeeds("protect --help"):
        fleet.run(f"storage create vault --cluster lab --uri {HOME}/vault")
        create("protected", "protect protected --to vault --copies 1 --interval 2s --wait")

    create("interrupted")
    store.held = HELD
    # Its target is the bucket, because unpacking gives the files of a folder new inodes, so they count as changed.
    fleet.run("migrate interrupted --to bucket --name interrupted")
    until("the files that are not held", lambda: len(store.copy_of("interrupted")) == len(NAMES) - len(HELD))
    # No command shows when the agent has recorded those files in its journal.
    time.sleep(10)
    fleet.run("hub snapshot save snapshot --password file:password")
    fleet.kill("agent")
    for process in (fleet.processes["hub"], store.minio):
        process.terminate()
        process.wait(DEADLINE)
    stored = sorted(path.name for path in HOME.iterdir() if path.suffix != ".log" and not path.name.startswith("."))
    excluded = [f"--exclude={pattern}" for pattern in ("*-shm", "*.sock", ".minio.sys/tmp")]
    subprocess.run(
        ["tar", "--format=posix", "--sort=name", "--sparse", *excluded, "-cJf", archive, *stored], check=True
    )


def unpack(archive: Path) -> None:
    subprocess.run(["tar", "-xpJf", archive], check=True)
    # An agent forgets a mirror 180 days after its last pass, so the archive's age is taken out of the journal.
    with closing(sqlite3.connect("agent/journal.db", autocommit=True)) as journal:
        if journal.execute("SELECT 1 FROM sqlite_schema WHERE name = 'series'").fetchone():
            journal.execute("UPDATE series SET finished = ?", [int(time.time())])


def open_archive(program: Path, archive: Path, from_snapshot: bool) -> None:
    unpack(archive)
    store, fleet = Store(), Fleet(program, "--certificate-grace-period 36500d")
    if from_snapshot:
        shutil.rmtree("hub")
        fleet.run(
            f"hub snapshot restore snapshot --password file:password --data-dir hub --listen {HUB} "
            "--kubeconfig kubeconfig --settle 1s"
        )
    else:
        fleet.run("hub kubeconfig --data-dir hub --file kubeconfig")
        fleet.kill_while_migrating("agent")
        fleet.kill_while_migrating("hub")
    fleet.start("hub")
    fleet.start("agent")
    fleet.run("status --wait")
    datasets = {item["metadata"]["name"] for item in json.loads(fleet.run("get datasets -o json"))["items"]}
    expect("the datasets of every release", datasets >= {"copied", "cached", "interrupted"}, True)

    fleet.run("op wait interrupted")
    expect("the interrupted copy", store.copy_of("interrupted"), first_version("interrupted"))

    growing = datasets - {"copied", "interrupted"}
    for dataset in growing:
        store.put(f"sources/{dataset}/added", "added")

    def check(folder: str, dataset: str, **changed: str) -> None:
        until(f"the new file in {folder}", Path(folder, "added").exists)
        expect(folder, contents(Path(folder)), first_version(dataset) | changed | {"added": "added"})

    fleet.run("restore copied --repository safe --cluster lab --wait --directory", f"{HOME}/restored")
    expect("the backup", contents(Path("restored")), first_version("copied"))
    fleet.run("migrate copied --to disk --wait")
    expect("the copy", list(map(contents, Path("disk/default/copied").glob("*/"))), [first_version("copied")])
    fleet.run("dataset rescan cached --wait")
    fleet.run("mount cached ./mounted --cluster lab --detach")
    check("mounted", "cached")
    if "mirrored" in datasets:
        for storage in ("disk", "bucket"):
            fleet.run(f"sync mirrored --to {storage} --path mirrored --wait")
        check("disk/mirrored", "mirrored", **{NAMES[0]: "changed"})
        check("disk/followed", "followed")
    if "protected" in datasets:
        check("vault/protected", "protected")
    new_files = HELD | {f"{dataset}/added" for dataset in growing}
    expect("the fetched files", sorted(store.fetched), sorted(new_files))

    for dataset in datasets - {"cached"}:
        fleet.run(f"verify {dataset}")
    if "mirrored" in datasets:
        fleet.run("dataset cp mirrored@first:/ ./first")
        expect("the tagged version", contents(Path("first")), first_version("mirrored"))


def isolate() -> None:
    """Continues in namespaces of its own, in an empty `HOME`. Its processes and mounts end with it."""
    if os.getpid() != 1:
        namespaces = ["--map-root-user", "--mount", "--net", "--uts", "--pid", "--mount-proc", "--kill-child"]
        os.execvp("unshare", ["unshare", *namespaces, *sys.orig_argv])
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", HOME], check=True)
    os.chdir(HOME)
    socket.sethostname("lab")
    set_interface_flags, interface_up = 0x8914, 1
    with socket.socket() as control:
        fcntl.ioctl(control, set_interface_flags, struct.pack("16sH22x", b"lo", interface_up))
    search_path = os.environ["PATH"]
    os.environ.clear()
    os.environ.update(PATH=search_path, HOME=str(HOME), FLUVIAL_KUBECONFIG=f"{HOME}/kubeconfig")


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("action", choices=["make", "open"])
    arguments.add_argument("commit")
    arguments.add_argument("program", type=Path)
    arguments.add_argument("--from-snapshot", action="store_true", help="restore the hub from the release's snapshot")
    given = arguments.parse_args()
    program, archive = given.program.resolve(), ARCHIVES / f"{given.commit}.tar.xz"
    isolate()
    try:
        if given.action == "make":
            make(program, archive)
        else:
            open_archive(program, archive, given.from_snapshot)
    except (RuntimeError, subprocess.TimeoutExpired) as error:
        for log in sorted(HOME.glob("*.log")):
            print(f"== {log.name}", *log.read_text().splitlines()[-25:], sep="\n", file=sys.stderr)
        sys.exit(f"{given.commit}: {error}")


if __name__ == "__main__":
    main()
