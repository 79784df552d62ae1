"""Seeded file operations that run on a plain folder and on something that must behave like one.

Each worker has a directory of its own, in which the result of every operation is compared. All workers also share
files, whose final contents do not depend on the order of the operations.
"""

import errno
import fcntl
import hashlib
import io
import os
import random
import shutil
import sqlite3
import subprocess
import time
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path

import filelock

SIZES = [0, 1, 100, 4097, 70_000, (1 << 20) + 3]


class Failure(Exception):
    """What a training step raises in the middle of a write."""


def outcome(call, *arguments):
    try:
        return call(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]


def contents(top):
    """All that is below a directory, with a digest for each file."""

    def describe(path):
        if path.is_symlink():
            return f"-> {path.readlink()}"
        return "directory" if path.is_dir() else hashlib.md5(path.read_bytes()).hexdigest()

    return {str(path.relative_to(top)): describe(path) for path in top.rglob("*")}


class Mounted:
    """Operations through the kernel, in one worker's directory."""

    def __init__(self, top):
        self.top, self.held = top, {}
        top.mkdir()

    def write(self, name, data):
        (self.top / name).write_bytes(data)

    def append(self, name, data):
        with open(self.top / name, "ab") as file:
            file.write(data)

    def read(self, name):
        return hashlib.md5((self.top / name).read_bytes()).hexdigest()

    def size(self, name):
        return os.path.isfile(self.top / name) and os.stat(self.top / name).st_size

    def list(self, name):
        return sorted(os.listdir((self.top / name).parent))

    def mkdir(self, name):
        os.mkdir(self.top / name)

    def remove(self, name):
        (shutil.rmtree if os.path.isdir(self.top / name) else os.unlink)(self.top / name)

    def rename(self, name, to):
        os.rename(self.top / name, self.top / to)

    def hold(self, name, slot):
        self.release(slot)
        self.held[slot] = io.FileIO(self.top / name, "r+")

    def write_held(self, slot, offset, data):
        return slot in self.held and os.pwrite(self.held[slot].fileno(), data, offset)

    def read_held(self, slot):
        return slot in self.held and hashlib.md5(os.pread(self.held[slot].fileno(), 1 << 24, 0)).hexdigest()

    def release(self, slot):
        if slot in self.held:
            self.held.pop(slot).close()


def draw_name(draw):
    return "/".join([*draw.choices("ab", k=draw.choice([0, 0, 1, 1, 2])), draw.choice("abfg")])


def draw_private(draw):
    name, data, slot = draw_name(draw), draw.randbytes(draw.choice(SIZES)), draw.randrange(2)
    return draw.choice(
        [
            *[("write", name, data), ("mkdir", name[:-1] + draw.choice("ab")), ("rename", name, draw_name(draw))] * 2,
            *[(call, name) for call in ("read", "size", "list", "remove")],
            ("append", name, data),
            ("hold", name, slot),
            ("write_held", slot, draw.choice(SIZES), data),
            ("read_held", slot),
            ("release", slot),
        ]
    )


def sealed(text):
    """Contents of varying length that show whether they are whole."""
    body = text.encode() * (1 + int(hashlib.md5(text.encode()).hexdigest()[:3], 16))
    return hashlib.md5(body).digest() + body


def count_under_filelock(top, _):
    with filelock.FileLock(top / "counter.lock", timeout=120):
        count = int((top / "counter").read_text())
        (top / "counter").write_text(str(count + 1))


def append_under_flock(top, entry):
    with open(top / "locked.log", "a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(f"{entry}\n")
        file.flush()


def append(top, entry):
    with open(top / "plain.log", "a") as file:
        file.write(f"{entry}\n")


def insert(top, entry):
    with closing(sqlite3.connect(top / "trials.db", timeout=120)) as database, database:
        database.execute("insert into trials values (?)", [entry])


def replace_and_read(top, entry):
    with open(top / "latest", "rb") as earlier:
        (top / f"latest.{entry}").write_bytes(sealed(entry))
        os.replace(top / f"latest.{entry}", top / "latest")
        for data in (earlier.read(), (top / "latest").read_bytes()):
            assert hashlib.md5(data[16:]).digest() == data[:16], "a reader saw parts of two files"


def save_checkpoint(top, entry):
    (unfinished := top / "checkpoints" / f".{entry}").mkdir()
    (unfinished / "optimizer").mkdir()
    for name in ("weights", "optimizer/state"):
        (unfinished / name).write_bytes(sealed(entry + name))
    unfinished.rename(top / "checkpoints" / entry)


def list_shared(top, _):
    assert {"counter", "latest", "trials.db", "checkpoints"} <= set(os.listdir(top))
    for name in os.listdir(top / "checkpoints"):
        assert name.startswith(".") or sorted(os.listdir(top / "checkpoints" / name)) == ["optimizer", "weights"]


SHARED = [count_under_filelock, append_under_flock, append, insert, replace_and_read, save_checkpoint, list_shared]


def prepare(top):
    (top / "shared/checkpoints").mkdir(parents=True)
    for name, data in [("counter", b"0"), ("latest", sealed("first")), ("locked.log", b""), ("plain.log", b"")]:
        (top / "shared" / name).write_bytes(data)
    with closing(sqlite3.connect(top / "shared/trials.db")) as database:
        database.execute("create table trials (name)")


def shared_results(top):
    with closing(sqlite3.connect(top / "shared/trials.db")) as database:
        rows = sorted(database.execute("select name from trials"))
    logs = [sorted((top / "shared" / name).read_text().split()) for name in ("locked.log", "plain.log")]
    return (top / "shared/counter").read_text(), logs, rows, contents(top / "shared/checkpoints")


def move_in_git(top):
    (top / "old").mkdir(parents=True)
    (top / "old/train.py").write_text("print()\n")
    git = [
        "git",
        "-C",
        top,
        "-c",
        "user.name=test",
        "-c",
        "user.email=test@example.com",
        "-c",
        "maintenance.auto=false",
    ]
    for command in ("init -q --template=", "add .", "mv old new", "commit -qm moved", "fsck --strict"):
        subprocess.run([*git, *command.split()], check=True)
    assert subprocess.check_output([*git, "ls-files"]) == b"new/train.py\n"
    error = outcome(shutil.rmtree, top / ".git")
    assert not error, f"{error}, and these are left: {[str(path) for path in top.rglob('*')]}"


def through_mount(judge, mount, seed, worker, seconds):
    """Runs one worker, and returns how often it has done what."""
    draw, done, deadline = random.Random(f"{seed}-{worker}"), Counter(), time.monotonic() + seconds
    expected, found = (Mounted(top / f"worker-{worker}") for top in (judge, mount))
    for top in (judge, mount):
        move_in_git(top / f"repository-{worker}")
    while (step := done.total()) < 60 or time.monotonic() < deadline:
        if draw.random() < 0.5:
            call, *arguments = draw_private(draw)
            results = [outcome(getattr(side, call), *arguments) for side in (expected, found)]
            assert results[0] == results[1], f"worker {worker}, step {step}: {call} {arguments[0]}: {results}"
        else:
            call = (operation := draw.choice(SHARED)).__name__
            for top in (judge, mount):
                operation(top / "shared", f"{worker}-{step}")
        done[call] += 1
    for side in (expected, found):
        for slot in range(2):
            side.release(slot)
    return done


def through_sdk(judge, dataset, seed, worker, seconds):
    """Like `through_mount`, with the SDK, which creates parents as it needs them."""
    draw, done, deadline = random.Random(f"{seed}-{worker}"), Counter(), time.monotonic() + seconds
    (top := judge / f"worker-{worker}").mkdir()
    fs, url = dataset.fs, lambda name: dataset.url(f"worker-{worker}/{name}")
    fs.mkdir(url(""))
    while (step := done.total()) < 40 or time.monotonic() < deadline:
        name, to = (f"{draw.choice('ab')}/{draw.choice('fg')}" for _ in range(2))
        data, local = draw.randbytes(draw.choice(SIZES)), top / name
        call = draw.choice(["wb", "wb", "ab", "failed wb", "failed w", "failed ab", "rename", "move", "remove", "list"])
        if call in ("wb", "ab"):
            local.parent.mkdir(exist_ok=True)
            for file in (open(local, call), fs.open(url(name), call)):  # noqa: SIM115
                with file:
                    file.write(data)
        elif call.startswith("failed") and local.exists():
            with suppress(Failure), fs.open(url(name), mode := call.split()[1]) as file:
                file.write(data if "b" in mode else data.hex())
                raise Failure
        elif call == "rename" and local.exists() and name != to:
            (top / to).parent.mkdir(exist_ok=True)
            local.replace(top / to)
            fs.mv(url(name), url(to))
        elif call == "move" and local.parent.exists() and not (top / to).parent.exists():
            local.parent.rename((top / to).parent)
            fs.mv(url(name[0]), url(to[0]), recursive=True)
        elif call == "remove" and local.parent.exists():
            shutil.rmtree(local.parent)
            fs.rm(url(name[0]), recursive=True)
        elif call == "list" and local.parent.exists():
            listed = [Path(one).name for one in fs.ls(url(name[0]), detail=False)]
            assert listed == sorted(os.listdir(local.parent)), f"worker {worker}, step {step}"
        found = outcome(fs.cat_file, url(name))
        assert found == outcome(local.read_bytes), f"worker {worker}, step {step}: {name} after {call}"
        done[call] += 1
    return done
