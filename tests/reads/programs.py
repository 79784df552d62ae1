"""The programs under comparison. Each instance starts with an empty cache, and serves one measurement."""

import os
import socket
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import override

from . import readers
from .data import MIB
from .processes import in_child, run, running, until
from .ways import DATASET, S3, Directory, Sdk, Way

KEY, REGION = "unchecked", "us-east-1"
# The requests that a peer has in flight while it fills its cache.
FILL_THREADS = 256


@dataclass(frozen=True)
class Setting:
    bucket: str
    # The bucket's files on the local disk.
    source: Path
    # The store's address without the line, and through it.
    near: str
    far: str
    cache_bytes: int
    # Further options of the peers' mounts.
    rclone: str
    juicefs: str
    deadline: float


@cache
def peer(name: str) -> Path:
    return Path(run(Path(__file__).parents[1] / "bed/install", "--print-path"), name)


def remote(endpoint: str, bucket: str) -> str:
    return f":s3,provider=Minio,access_key_id={KEY},secret_access_key={KEY},endpoint='{endpoint}':{bucket}"


def upload(source: Path, endpoint: str, bucket: str) -> None:
    flags = "--config= --transfers=16 --no-check-dest --s3-no-head --s3-no-check-bucket --s3-upload-cutoff=1G"
    flags += " --use-server-modtime --ignore-checksum --s3-disable-checksum"
    run(peer("rclone"), "copy", source, remote(endpoint, bucket), *flags.split())


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


class Program:
    """`stack` ends whatever it starts."""

    def __init__(self, setting: Setting, folder: Path, stack: ExitStack) -> None:
        self.setting, self.folder, self.stack = setting, folder, stack
        self.top, self.cache = folder / "mount", folder / "cache"
        self.top.mkdir()
        stack.callback(self.detach)
        self.prepare()

    def prepare(self) -> None:
        """Does what precedes naming a bucket."""

    def mount(self) -> None:
        """Names the bucket, and mounts it as soon as possible."""
        raise NotImplementedError

    def way(self) -> Way:
        """Makes the dataset ready for a reader, with all names known and no contents cached."""
        self.mount()
        in_child(lambda: len(list(self.top.walk())))
        return Directory(self.top)

    def prepare_fill(self) -> None:
        self.way()

    def fill(self) -> None:
        """Fetches the whole dataset into the cache."""
        raise NotImplementedError

    def filled(self) -> Way:
        return Directory(self.top)

    def is_mounted(self) -> bool:
        return f" {self.top} " in Path("/proc/self/mountinfo").read_text()

    def detach(self) -> None:
        while self.is_mounted():
            run("umount", "--lazy", "--no-canonicalize", self.top)

    def start(self, *command: str | Path) -> None:
        self.stack.enter_context(running(self.folder / "log", *command))


class Rclone(Program):
    @override
    def mount(self) -> None:
        setting = self.setting
        flags = "--config= --read-only --vfs-cache-mode=full --dir-cache-time=1h --attr-timeout=1h --use-server-modtime"
        flags += f" --no-checksum --vfs-fast-fingerprint --s3-no-head-object --checkers={FILL_THREADS}"
        flags += f" --vfs-cache-max-size={setting.cache_bytes}B {setting.rclone}"
        bucket = remote(setting.far, setting.bucket)
        self.start(peer("rclone"), "mount", bucket, self.top, "--cache-dir", self.cache, *flags.split())
        until(self.is_mounted, "rclone's mount")

    @override
    def fill(self) -> None:
        setting = self.setting
        in_child(lambda: readers.shuffled(Directory(self.top), setting.source, threads=FILL_THREADS), setting.deadline)


class Juicefs(Program):
    @override
    def prepare(self) -> None:
        """Copies the files into a volume, once for each dataset."""
        setting, juicefs = self.setting, peer("juicefs")
        self.meta = f"sqlite3://{setting.source}.db"
        if not (done := setting.source.with_suffix(".copied")).exists():
            store = f"--storage=minio --bucket={setting.near}/juicefs --access-key={KEY} --secret-key={KEY}"
            run(juicefs, "--no-agent", "format", *store.split(), "--trash-days=0", self.meta, setting.bucket)
            run("env", f"META={self.meta}", juicefs, "--no-agent", "sync", f"{setting.source}/", "jfs://META/")
            done.touch()

    @override
    def mount(self) -> None:
        setting = self.setting
        flags = "--foreground --no-usage-report --no-syslog --read-only --metrics=127.0.0.1:0 --buffer-size=1024"
        flags += " --attr-cache=1h --entry-cache=1h --dir-entry-cache=1h --open-cache=1h --free-space-ratio=0.01"
        flags += f" --bucket={setting.far}/juicefs --cache-size={setting.cache_bytes // MIB} {setting.juicefs}"
        self.start(
            peer("juicefs"), "--no-agent", "mount", *flags.split(), "--cache-dir", self.cache, self.meta, self.top
        )
        until(self.is_mounted, "JuiceFS's mount")

    @override
    def fill(self) -> None:
        command = "--no-agent", "warmup", f"--threads={FILL_THREADS}"
        run(peer("juicefs"), *command, self.top, seconds=self.setting.deadline)


class Fluvial(Program):
    def fluvial(self, *arguments: str | Path) -> str:
        program = os.environ["FLUVIAL_BIN"]
        return run("env", f"FLUVIAL_KUBECONFIG={self.kubeconfig}", program, *arguments, seconds=self.setting.deadline)

    @override
    def prepare(self) -> None:
        self.kubeconfig, hub, agent = self.folder / "kubeconfig", self.folder / "hub", self.folder / "agent"
        program, address = os.environ["FLUVIAL_BIN"], free_address()
        self.fluvial("hub", "init", "--data-dir", hub, "--listen", address, "--kubeconfig", self.kubeconfig)
        self.start(program, "hub", "run", "--data-dir", hub)
        self.fluvial("status", "--wait")
        token = self.fluvial("token", "create", "--cluster", "a", "-o", "name")
        self.fluvial("member", "join", "--hub", f"https://{address}", "--token", token, "--data-dir", agent)
        tier = f"--tier=SSD={self.cache}:{self.setting.cache_bytes}"
        self.start(program, "member", "run", "--data-dir", agent, tier, "--s3-listen", free_address())
        self.stack.callback(self.unmount)
        until(lambda: "Ready" in self.fluvial("cluster", "list").split(), "the agent")

    def create(self, *flags: str) -> None:
        options = {"endpoint": self.setting.far, "region": REGION, "access_key_id": KEY, "secret_access_key": KEY}
        source = f"--source=s3://{self.setting.bucket}", *(f"--option={key}={value}" for key, value in options.items())
        self.fluvial("dataset", "create", DATASET, *source, "--read-contents=false", *flags)

    def attach(self) -> None:
        self.fluvial("mount", DATASET, self.top, "--detach")

    def place(self, *flags: str) -> None:
        self.fluvial("placement", "create", "near", "--dataset", DATASET, "--cluster=a", "--wait", *flags)

    def unmount(self) -> None:
        # If this fails, `detach` follows.
        with suppress(RuntimeError):
            if self.is_mounted():
                self.fluvial("unmount", self.top, "--timeout=10s")

    @override
    def mount(self) -> None:
        self.create()
        self.attach()

    @override
    def way(self) -> Way:
        self.create("--wait")
        return self.filled()

    @override
    def prepare_fill(self) -> None:
        self.create("--wait")

    @override
    def fill(self) -> None:
        self.place()

    @override
    def filled(self) -> Way:
        self.attach()
        in_child(lambda: len(list(self.top.walk())))
        return Directory(self.top)


class FluvialSdk(Fluvial):
    @override
    def filled(self) -> Way:
        self.place("--on-demand")
        return Sdk(self.kubeconfig)


class FluvialS3(Fluvial):
    @override
    def filled(self) -> Way:
        self.place("--on-demand")
        return S3(self.kubeconfig)


PEERS: dict[str, type[Program]] = {"rclone": Rclone, "juicefs": Juicefs}
OURS: dict[str, type[Program]] = {"mount": Fluvial, "sdk": FluvialSdk, "s3": FluvialS3}
