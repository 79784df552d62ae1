"""The folders and buckets of one run, and the URIs that Fluvial gets for them.

A *name* is what a user types, such as `link/lake`. A *place* is where that really is, such as `disk/lake`. Places are
paths in one tree of all stores, so two of them overlap only if one begins with the other.
"""

import os
import shutil
import subprocess
import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from .s3 import ACCESS_KEY, SECRET_KEY, Bucket, Minio

Files = dict[str, bytes]

# The names of each store. `link` is a symbolic link and `bind` a bind mount. `s3` and `localhost` are one server, and
# `provider` is another that has a bucket of the same name.
NAMES = {"disk": ("disk", "link", "bind"), "s3": ("s3", "localhost"), "provider": ("provider",)}
KEPT = ".fluvial-versions"


def contents(size: int) -> bytes:
    """Each file that the test writes has a size of its own, so a size in the catalog tells the contents."""
    return (f"{size} " * size).encode()[:size]


def inside(path: str, place: str) -> bool:
    return path == place or path.startswith(place + "/")


def overlap(one: str, other: str) -> bool:
    return inside(one, other) or inside(other, one)


def is_internal(path: str) -> bool:
    """Whether this is one of Fluvial's kept files, claims, probes or temporary files."""
    return "/.fluvial-" in f"/{path}"


def below(files: Files, place: str) -> Files:
    """The users' files in a place, by their paths in it."""
    start = len(place) + 1
    return {
        path[start:]: body for path, body in files.items() if path.startswith(place + "/") and not is_internal(path)
    }


@dataclass(frozen=True)
class Location:
    """A name, as the agent of a cluster understands it."""

    name: str
    cluster: str = "a"

    def join(self, path: str) -> Location:
        return Location(f"{self.name}/{path}".rstrip("/"), self.cluster)

    @property
    def is_folder(self) -> bool:
        return self.name.split("/")[0] in NAMES["disk"]


class Stores:
    def __init__(self, directory: Path, servers: Sequence[Minio], can_mount: bool) -> None:
        self.directory, self.can_mount = directory, can_mount
        # Agent b sees `remote` in place of `local` if it is on another machine.
        self.local, self.remote = directory / "local", directory / "remote"
        self.has_remote = False
        self.disks = {"disk": self.local / "disk", "remote-disk": self.remote / "disk"}
        for disk in self.disks.values():
            disk.mkdir(parents=True)
            disk.with_name("link").symlink_to("disk")
            if can_mount:
                disk.with_name("bind").mkdir()
            else:
                disk.with_name("bind").symlink_to("disk")
        self.bucket = f"run-{uuid.uuid4().hex[:12]}"
        self.buckets = {name: Bucket(it, self.bucket) for name, it in zip(("s3", "provider"), servers, strict=False)}
        if can_mount:
            subprocess.run(["mount", "--bind", self.local / "disk", self.local / "bind"], check=True)

    def unmount(self) -> None:
        if self.can_mount:
            subprocess.run(["umount", "--lazy", self.local / "bind"], check=True)

    def uri(self, name: str) -> str:
        if Location(name).is_folder:
            return f"file://{self.local}/{name}"
        return f"s3://{self.bucket}/{name.partition('/')[2]}".rstrip("/")

    def options(self, name: str) -> list[str]:
        if Location(name).is_folder:
            return []
        store = name.split("/")[0]
        host = "localhost" if store == "localhost" else "127.0.0.1"
        port = self.buckets["provider" if store == "provider" else "s3"].minio.port
        options = [f"endpoint=http://{host}:{port}", f"access_key_id={ACCESS_KEY}", f"secret_access_key={SECRET_KEY}"]
        return [f"--option={option}" for option in options]

    def locate(self, uri: str, storage: Location) -> Location:
        """The location of a URI in a Storage."""
        return storage.join(uri.removeprefix(self.uri(storage.name)).strip("/"))

    def place(self, location: Location) -> str:
        """Where a location is now, after links."""
        store, _, path = location.name.partition("/")
        if not location.is_folder:
            return f"{'provider' if store == 'provider' else 's3'}/{path}".rstrip("/")
        disk = "remote-disk" if self.has_remote and location.cluster == "b" else "disk"
        return os.path.normpath(
            f"{disk}/{os.path.relpath(os.path.realpath(self.disks[disk] / path), self.disks[disk])}"
        )

    def folder(self, place: str) -> Path | None:
        store, _, path = place.partition("/")
        return self.disks[store] / path if store in self.disks else None

    def read(self) -> Files:
        """Every file of every store. Agents may be writing, so it is read until two readings agree."""
        earlier, files = None, self.read_once()
        while files != earlier:
            earlier, files = files, self.read_once()
        return files

    def read_once(self) -> Files:
        files = {f"{store}/{key}": body for store, it in self.buckets.items() for key, body in it.read().items()}
        for store, disk in self.disks.items():
            for parent, _, names in os.walk(disk):
                for file in (Path(parent, name) for name in names):
                    try:
                        files[f"{store}/{file.relative_to(disk)}"] = file.read_bytes()
                    except OSError:
                        continue
        return files

    def write(self, path: str, body: bytes) -> None:
        if file := self.folder(path):
            file.parent.mkdir(parents=True, exist_ok=True)
            (self.directory / "new").write_bytes(body)
            (self.directory / "new").replace(file)
        else:
            store, _, key = path.partition("/")
            self.buckets[store].put(key, body)

    def remove(self, place: str) -> None:
        """Removes a file or a tree. A folder goes at once, so that no agent lists half of it."""
        if folder := self.folder(place):
            if folder.is_dir():
                shutil.rmtree(folder.rename(self.directory / "removed"))
            else:
                folder.unlink(missing_ok=True)
        else:
            store = place.partition("/")[0]
            for key in self.buckets[store].read():
                if inside(f"{store}/{key}", place):
                    self.buckets[store].delete(key)
