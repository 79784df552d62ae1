# Generated from _async/dataset.py by tools/unasync.py (`just fix`). Do not edit.
"""A dataset: its files, caches, mounts, runtime and objects."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict
from functools import cached_property
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from .. import _host
from .. import _kinds as kinds
from .._fs.agent import S3Access
from .._fs.filesystem import FluvialFileSystem
from .._fs.session import expire_views
from .._specs import Named, name_of
from .._util import Json, StrPath, as_list, call, compact
from ..errors import Forbidden, NotFound
from .flow import Flow, Steps
from .infrastructure import Mount, Placement
from .objects import Objects
from .resource import Resource

if TYPE_CHECKING:
    from typing_extensions import Self

# Other clusters get this long to try a source that one could not read.
UNREADABLE_SECONDS = 5.0


class Dataset(Resource, Steps):
    """A versioned tree of files. `migrate`, `preload`, `process`, `backup` and `restore` begin a flow."""

    _shown = ("phase", "files", "size")

    @property
    def phase(self) -> str:
        """`NotBound`, `Bound`, `DataMigrating` or `Failed`."""
        return self.status.get("phase") or "NotBound"

    @property
    def version(self) -> str | None:
        """The root hash of the current version, once the sources are scanned."""
        return self.status.get("root")

    @property
    def files(self) -> int:
        """The number of files."""
        return int(self.status.get("files", 0))

    @property
    def size(self) -> int:
        """The total size in bytes."""
        return int(self.status.get("totalBytes", 0))

    @property
    def copies(self) -> list[Json]:
        """Its verified copies, each with `storage`, `cluster`, `uri` and `root`."""
        return list(self.status.get("homes", []))

    @property
    def storage_options(self) -> Json:
        """Makes pandas, Dask or `datasets` open a `url` as this client's user."""
        return compact(**asdict(self._hub.config.options))

    @cached_property
    def fs(self) -> FluvialFileSystem:
        """The fsspec file system, as this client's user."""
        return FluvialFileSystem(**self.storage_options)

    @property
    def objects(self) -> Objects:
        """The objects of a dataset that has a VineyardRuntime and is mounted here."""
        return DatasetObjects(self.uid)

    def url(self, path: str = "") -> str:
        """`fluvial://NAMESPACE/NAME/PATH`, for every library that uses fsspec."""
        return f"fluvial://{self.namespace}/{self.name}/{os.fspath(path).lstrip('/')}".rstrip("/")

    def ls(self, path: str = "") -> list[str]:
        """The entries of a directory, as paths in the dataset."""
        return self._relative(call(self.fs.ls, self.url(path), False))

    def glob(self, pattern: str) -> list[str]:
        """The paths in the dataset that match a pattern such as `train/**/*.jpg`."""
        return self._relative(call(self.fs.glob, self.url(pattern)))

    def read_bytes(self, path: str, start: int | None = None, end: int | None = None) -> bytes:
        """A file's contents, or the slice `[start:end]` of them."""
        return call(self.fs.cat_file, self.url(path), start, end)

    def open(self, path: str, mode: str = "rb") -> IO[Any]:
        """An ordinary, seekable file object. Only the parts that are read are fetched."""
        file: IO[Any] = call(self.fs.open, self.url(path), mode)
        return file

    @contextmanager
    def as_file(self, path: str) -> Iterator[Path]:
        """A real file, for libraries that use mmap. See `FluvialFileSystem.as_file`."""
        with ExitStack() as stack:
            yield call(stack.enter_context, self.fs.as_file(self.url(path)))

    def s3(self, *, ttl: int = 3600, cluster: str | Named | None = None) -> S3Access:
        """A read-only S3 endpoint for the dataset, with keys that last `ttl` seconds."""
        query = {"machine": _host.machine() or None, "ttlSeconds": ttl, "cluster": cluster and name_of(cluster)}
        answer = (self._hub.send("POST", f"{self._path}/access", query=query)).json()
        if not answer["items"]:
            raise self._not_ready("no agent serves S3; start one with `fluvial member run --s3-listen IP:PORT`")
        return S3Access._parse(answer, answer["items"][0])

    def wait(self, *, timeout: float = 600) -> Self:
        """Waits until the sources are scanned. Raises `NotReady` if they cannot be read."""
        self._until_usable(timeout)
        return self

    def rescan(self, *, timeout: float = 600) -> Self:
        """Lists the sources again, which makes a new version if they have changed."""
        self._until_usable(timeout, self._request_work("rescan-requested"))
        return self

    def place(self, *clusters: str | Named, paths: str | Iterable[str] = (), pinned: bool = False) -> Placement:
        """Keeps the dataset, or some `paths` of it, cached in these clusters. A later call replaces the choice.

        `Client.create_placement` can choose clusters by label.
        """
        if not (names := [name_of(cluster) for cluster in clusters]):
            raise TypeError("place() needs at least one cluster")
        for name in names:
            with suppress(Forbidden):
                Resource._get(self._hub, kinds.CLUSTER, "", name)
        spec: Json = {"datasets": {"names": [self.name]}, "clusters": {"names": names}}
        spec |= {"paths": as_list(paths), "pinned": pinned}
        name = f"{self.name[:50]}-{self.uid[-8:]}"
        with suppress(NotFound):
            placement = Placement._get(self._hub, kinds.PLACEMENT, self.namespace, name)
            return placement.patch({"spec": spec})
        manifest = kinds.PLACEMENT.manifest(self.namespace, name, spec, ownerReferences=self._as_owner)
        return Placement._create(self._hub, kinds.PLACEMENT, manifest)

    def caches(self) -> dict[str, Mapping[str, Any]]:
        """The state of its cache in each cluster, with `phase`, `cachedBytes` and `cachedFraction`."""
        found = Resource._list(self._hub, kinds.CACHE, self.namespace)
        return {cache.spec["cluster"]: cache.status for cache in found if cache.spec["dataset"] == self.name}

    def create_runtime(
        self,
        engine: str,
        *,
        replicas: int | None = None,
        memory: str | None = None,
        spec: Mapping[str, Any] | None = None,
        exist_ok: bool = False,
    ) -> Resource:
        """Chooses the dataset's cache engine. The runtime is deleted with the dataset.

        Args:
            engine: `alluxio`, `juicefs`, `vineyard`, `thin`, or the kind of any runtime.
            replicas: The number of workers.
            memory: The size of a cache tier in memory, such as `2Gi`.
            spec: More fields of the runtime's spec, as in YAML.
            exist_ok: Return the runtime if it exists with these settings.

        """
        kind = self._hub.kind(f"{engine.lower().removesuffix('runtime')}runtime")
        tiers = memory and {"levels": [{"mediumtype": "MEM", "path": "/dev/shm", "quota": memory}]}
        fields = {**compact(replicas=replicas, tieredstore=tiers), **(spec or {})}
        manifest = kind.manifest(self.namespace, self.name, fields, ownerReferences=self._as_owner)
        with suppress(NotFound):
            existing = Resource._get(self._hub, kind, self.namespace, self.name)
            if existing._is_left_by_predecessor_of(self.refresh()):
                existing.delete()
        return Resource._create(self._hub, kind, manifest, exist_ok=exist_ok)

    def mount(
        self, directory: StrPath, *, cluster: str | Named | None = None, read_only: bool = False, timeout: float = 120
    ) -> Mount:
        """Shows the dataset as a directory until the mount is deleted. The agent needs root for this.

        Args:
            directory: A new or empty directory.
            cluster: Default: a member on this machine, preferably one that has the dataset cached.
            read_only: Even if the dataset is writable.
            timeout: Seconds to wait.

        """
        path = Path(os.path.abspath(os.path.expanduser(directory)))
        for mount in [] if cluster else self._local_mounts():
            if mount.path == path and mount.spec.get("readOnly", False) == read_only:
                return mount
        if not cluster and os.path.exists(path) and any(path.iterdir()):
            raise FileExistsError(f"{path} is not empty, and a mount would hide its files")
        member = name_of(cluster) if cluster else self._best_local_cluster()
        spec = {"dataset": self.name, "cluster": member, "directory": str(path), "readOnly": read_only}
        manifest = kinds.MOUNT.manifest(self.namespace, None, spec, generateName=f"{self.name[:50]}-")
        try:
            mount = Mount._create(self._hub, kinds.MOUNT, manifest, wait=timeout)
        except Forbidden:
            if read_only:
                raise
            # A share allows only this.
            return self.mount(path, cluster=member, read_only=True, timeout=timeout)
        expire_views()
        return mount

    def path(self) -> Path:
        """Where the dataset is mounted on this machine or in this pod. Raises `NotReady` if it is not."""
        if volume := _host.volume(self.namespace, self.name) or _host.socket_mount(self.uid):
            return volume
        if mounts := self._local_mounts():
            return mounts[0].path
        raise self._not_ready("it is not mounted here; call mount(), or read it with open() or url()", "NotMounted")

    def _flow(self) -> Flow:
        return Flow(self._hub, self.namespace, self.name)

    def _relative(self, paths: list[str]) -> list[str]:
        prefix = f"{self.namespace}/{self.name}/"
        return [path.removeprefix(prefix) for path in paths if path.startswith(prefix)]

    def _local_clusters(self) -> list[str]:
        return list((self._hub.request("GET", f"{self._path}/clusters", machine=_host.machine()))["items"])

    def _best_local_cluster(self) -> str:
        if not (clusters := self._local_clusters()):
            raise self._not_ready("no agent runs on this machine to mount it; read it with open() or url()")
        caches = {}
        with suppress(Forbidden):
            caches = self.caches()
        engines = {engine["cluster"] for engine in (self.refresh()).status.get("engines", [])}
        return max(sorted(clusters), key=lambda name: (name in engines, caches.get(name, {}).get("cachedBytes", 0)))

    def _local_mounts(self) -> list[Mount]:
        try:
            mounts = Mount._list(self._hub, kinds.MOUNT, self.namespace)
        except Forbidden:
            return []
        mounts = [m for m in mounts if m.spec["dataset"] == self.name and m.status.get("phase") == "Mounted"]
        mounts = [m for m in mounts if not _host.is_job_mount(m.path)]
        clusters = self._local_clusters() if mounts else []
        here = _host.dataset_mounts(self.namespace, self.name).values()
        return [m for m in mounts if m.uid in here or (m.spec["cluster"] in clusters and not m.spec.get("node"))]

    def _until_usable(self, timeout: float, request: str | None = None) -> None:
        failing_since = None
        for _ in self._poll("scanned", timeout):
            scanned = self._condition("Scanned")
            current = scanned.get("observedGeneration") == self.manifest["metadata"]["generation"]
            reason = scanned["reason"] if current else ""
            if reason == "SourceUnreadable":
                failing_since = failing_since or time.monotonic()
            elif (
                self._observed and self.version and request in (None, self.status.get("rescanHandled"))
            ) or not self.spec.get("mounts"):
                break
            else:
                failing_since = None
            if reason == "Unsupported" or (failing_since and time.monotonic() - failing_since > UNREADABLE_SECONDS):
                raise self._not_ready(scanned["message"], reason)
        expire_views()


class DatasetObjects(Objects):
    """Finds the socket in a mount of one dataset."""

    def __init__(self, uid: str) -> None:
        super().__init__()
        self._uid = uid

    def _mounted(self) -> Path | None:
        return _host.socket_mount(self._uid)
