"""The two ends of a copy: a folder, or a prefix that boto3 reads and writes.

A *path* is relative to its place. That of a directory, or of a directory marker, ends with a slash.
"""

import importlib
import os
import shutil
import stat
import threading
from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from ..processes import SetupError
from ..s3 import ACCESS_KEY, Minio
from ..stores import is_internal
from .plain_s3 import JUDGE_KEY, PlainS3

# boto3's names of the headers that are stored with an object.
HEADERS = (
    "CacheControl",
    "ContentDisposition",
    "ContentEncoding",
    "ContentLanguage",
    "ContentType",
    "StorageClass",
    "WebsiteRedirectLocation",
)
_boto_lock = threading.Lock()


@dataclass(frozen=True)
class Entry:
    # `file`, `directory`, `link`, `fifo` or `socket`.
    kind: str = "file"
    # The contents, or where a link points.
    body: bytes = b""
    # None for an object that does not state it.
    mode: int | None = None
    mtime_ns: int | None = None
    # Those of `HEADERS`, `meta:NAME` and `tag:NAME`.
    attributes: dict[str, str] = field(default_factory=dict)
    # Changes when the entry is written again.
    stamp: str = field(default="", compare=False)
    has_other_names: bool = field(default=False, compare=False)

    @property
    def contents(self) -> tuple[str, bytes]:
        return self.kind, self.body

    def named(self, prefix: str) -> dict[str, str]:
        """The attributes of one family, such as `tag:`."""
        return {name.removeprefix(prefix): value for name, value in self.attributes.items() if name.startswith(prefix)}


Entries = dict[str, Entry]


def parents(path: str) -> list[str]:
    return [path[: end + 1] for end, character in enumerate(path[:-1]) if character == "/"]


def is_text(path: str) -> bool:
    """Whether the name is UTF-8."""
    return not any("\udc80" <= character <= "\udcff" for character in path)


def fits_a_folder(path: str) -> bool:
    names = path.removesuffix("/").split("/")
    return all(name not in ("", ".", "..") and len(os.fsencode(name)) <= 255 for name in names)


def clashes(path: str, entries: Entries) -> bool:
    """Whether the path is, or lies below, a name that is both a file and a directory among these entries."""
    names = [name.removesuffix("/") for name in [*parents(path), path]]
    paths = [*entries, path]
    return any(name in paths and any(other.startswith(f"{name}/") for other in paths) for name in names)


class Place(ABC):
    # `folder`, `minio` or `plain`.
    store: str
    uri: str

    @abstractmethod
    def read(self) -> Entries:
        """Every entry but Fluvial's own."""

    @abstractmethod
    def write(self, path: str, entry: Entry) -> None: ...

    @abstractmethod
    def remove(self, path: str) -> None:
        """Removes an entry, and a directory with all that is in it."""

    def options(self, side: str = "") -> list[str]:
        """The flags with which Fluvial reaches the place. `side` is `source.`, `target.` or empty."""
        return []


class Folder(Place):
    store = "folder"

    def __init__(self, root: Path, scratch: Path) -> None:
        self.root = root
        self.uri = str(root)
        self._scratch = scratch
        root.parent.mkdir(parents=True, exist_ok=True)

    def read(self) -> Entries:
        entries = {}
        for parent, directories, files in os.walk(self.root):
            for file in (Path(parent, name) for name in directories + files):
                path = str(file.relative_to(self.root))
                try:
                    entry = None if is_internal(path) else _read_entry(file)
                except OSError:
                    # A follower has just replaced or removed it.
                    continue
                if entry:
                    entries[path + "/" * (entry.kind == "directory")] = entry
        return entries

    def write(self, path: str, entry: Entry) -> None:
        """Files appear whole, so that a follower never sees a state that the test does not know."""
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        new = self._scratch / f"new-{threading.get_ident()}"
        if entry.kind == "directory":
            file.mkdir(exist_ok=True)
            file.chmod(entry.mode or 0o755)
            return
        if entry.kind == "link":
            new.symlink_to(os.fsdecode(entry.body))
        elif entry.kind == "file":
            new.write_bytes(entry.body)
            new.chmod(0o644 if entry.mode is None else entry.mode)
        else:
            os.mknod(new, 0o644 | (stat.S_IFIFO if entry.kind == "fifo" else stat.S_IFSOCK))
        if entry.mtime_ns is not None:
            os.utime(new, ns=(entry.mtime_ns, entry.mtime_ns), follow_symlinks=False)
        new.replace(file)

    def remove(self, path: str) -> None:
        if path.endswith("/"):
            shutil.rmtree((self.root / path).rename(self._scratch / "removed"))
        else:
            (self.root / path).unlink()


def _read_entry(file: Path) -> Entry:
    status = file.lstat()
    kinds = {stat.S_IFREG: "file", stat.S_IFDIR: "directory", stat.S_IFLNK: "link", stat.S_IFIFO: "fifo"}
    kind = kinds.get(stat.S_IFMT(status.st_mode), "socket")
    body = file.read_bytes() if kind == "file" else os.fsencode(os.readlink(file)) if kind == "link" else b""
    mtime_ns = status.st_mtime_ns if kind == "file" else None
    return Entry(
        kind,
        body,
        stat.S_IMODE(status.st_mode),
        mtime_ns,
        stamp=str(status.st_ino),
        has_other_names=kind == "file" and status.st_nlink > 1,
    )


def connect(server: Minio | PlainS3) -> Any:
    # Imported here, since the other sequences and the check of types run without boto3.
    try:
        boto3 = importlib.import_module("boto3")
    except ImportError as error:
        raise SetupError("boto3 is missing: run `just sequences --verdicts`, which installs it") from error
    settings = importlib.import_module("botocore.config").Config(
        proxies={},
        s3={"addressing_style": "path"},
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
    )
    with _boto_lock:
        return boto3.client(
            "s3",
            endpoint_url=server.url,
            region_name="us-east-1",
            aws_access_key_id=JUDGE_KEY if isinstance(server, PlainS3) else ACCESS_KEY,
            aws_secret_access_key=server.secret_key,
            config=settings,
        )


class Prefix(Place):
    def __init__(self, server: Minio | PlainS3, bucket: str, prefix: str) -> None:
        self.server = server
        self.store = "plain" if isinstance(server, PlainS3) else "minio"
        self.bucket = bucket
        self.prefix = prefix
        self.uri = f"s3://{bucket}/{prefix}".removesuffix("/")
        self.client = connect(server)
        self.client.create_bucket(Bucket=bucket)

    def options(self, side: str = "") -> list[str]:
        return [
            f"--option={side}endpoint={self.server.url}",
            f"--secret-option={side}access_key_id={ACCESS_KEY}",
            f"--secret-option={side}secret_access_key={self.server.secret_key}",
        ]

    def _listing(self) -> dict[str, Any]:
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket=self.bucket, Prefix=self.prefix)
        return {row["Key"].removeprefix(self.prefix): row for page in pages for row in page.get("Contents", [])}

    def _address(self, path: str) -> dict[str, str]:
        return {"Bucket": self.bucket, "Key": self.prefix + path}

    def read(self) -> Entries:
        entries = {}
        for path, row in self._listing().items():
            try:
                if path and not is_internal(path):
                    entries[path] = self._get(path, str(row["LastModified"]))
            except self.client.exceptions.NoSuchKey:
                # A follower has just removed it.
                continue
        return entries

    def _get(self, path: str, stamp: str) -> Entry:
        reply = self.client.get_object(**self._address(path))
        body = reply["Body"].read()
        attributes = {name: reply[name] for name in HEADERS if reply.get(name) not in (None, "STANDARD")}
        metadata = {name.lower(): value for name, value in reply["Metadata"].items()}
        if reply.get("TagCount"):
            tags = self.client.get_object_tagging(**self._address(path))["TagSet"]
            attributes |= {f"tag:{tag['Key']}": tag["Value"] for tag in tags}
        # The manual reserves these three names for the kind, mode and time of a file.
        is_link = metadata.pop("fluvial-kind", "") == "symlink"
        stated = metadata.pop("fluvial-mode", "none")
        mode = None if stated == "none" else int(stated, 8)
        seconds, _, fraction = metadata.pop("mtime", "").partition(".")
        mtime_ns = int(seconds + fraction.ljust(9, "0")) if seconds else None
        attributes |= {f"meta:{name}": value for name, value in metadata.items()}
        kind = "link" if is_link else "directory" if path.endswith("/") and not body else "file"
        return Entry(kind, body, mode, mtime_ns, attributes, stamp)

    def write(self, path: str, entry: Entry) -> None:
        given: dict[str, Any] = {name: value for name, value in entry.attributes.items() if name in HEADERS}
        given["Metadata"] = entry.named("meta:")
        if entry.mtime_ns is not None:
            given["Metadata"]["mtime"] = f"{entry.mtime_ns // 10**9}.{entry.mtime_ns % 10**9:09}"
        if tags := entry.named("tag:"):
            given["Tagging"] = urlencode(tags)
        self.client.put_object(**self._address(path), Body=entry.body, **given)

    def set_tags(self, path: str, tags: dict[str, str]) -> None:
        if tags:
            rows = [{"Key": key, "Value": value} for key, value in tags.items()]
            self.client.put_object_tagging(**self._address(path), Tagging={"TagSet": rows})
        else:
            self.client.delete_object_tagging(**self._address(path))

    def remove(self, path: str) -> None:
        for key in [key for key in self._listing() if key.startswith(path)] if path.endswith("/") else [path]:
            self.client.delete_object(**self._address(key))

    def discard(self) -> None:
        """Frees the room, since MinIO serves the whole run."""
        if self.store == "minio":
            self.prefix = ""
            for key in self._listing():
                self.client.delete_object(**self._address(key))
