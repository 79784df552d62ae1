"""A dataset: its files, caches, mounts, runtime and objects."""

from __future__ import annotations

import os
import time
import warnings
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import asdict
from functools import cached_property
from itertools import islice
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Literal, overload

from .. import _host
from .. import _kinds as kinds
from .._about import About, ColumnChange
from .._fs.agent import S3Access
from .._fs.changes import flush, wait_for_scan
from .._fs.filesystem import FluvialFileSystem
from .._fs.session import expire_views
from .._program import option_flags
from .._rules import RuleOptions, RulePlan, has_locations, rule_spec
from .._specs import (
    Backend,
    BackendOptions,
    Named,
    Names,
    Selector,
    dataset_reference,
    mounts,
    name_of,
    names_of,
    selector_text,
)
from .._util import Json, StrPath, as_list, async_call, compact
from .._versions import Job, Lineage, Ref, Version, reference
from ..errors import FluvialWarning, Forbidden, NotFound, NotReady, Timeout
from .contents import described, request_digests, wait_for_digests
from .flow import AsyncFlow, AsyncSteps
from .infrastructure import AsyncMount, AsyncPlacement
from .objects import AsyncObjects
from .resource import AsyncResource
from .rules import AsyncCopyRule, apply_rule, protect_locations
from .shares import change_shares, subjects

if TYPE_CHECKING:
    from typing import Self, Unpack

# How long a source may stay unreadable before a wait fails. Other clusters may still read it meanwhile.
UNREADABLE_SECONDS = 5.0
# How long a tag or a diff waits for its scan.
SCAN_SECONDS = 3600
# As many named files as an agent lets wait.
MAX_PREFETCHED = 4096
DESCRIPTION = "fluvial.io/description"
MODEL = "fluvial.io/model"
OWNER = "fluvial.io/owner"
PRICE_PER_GB_MONTH = "fluvial.io/price-per-gb-month"
READ_CONTENTS = "fluvial.io/read-contents"
TABLE_NAMES = "fluvial.io/table-names"


class AsyncDataset(AsyncResource, AsyncSteps):
    """A versioned tree of files. `migrate`, `preload`, `process`, `backup` and `restore` begin a flow.

    Attributes:
        pinned: The version that `at` has chosen. Without one, the dataset follows its current version.

    """

    _shown: tuple[str, ...] = ("phase", "files", "size")
    pinned: Version | None = None

    @property
    def phase(self) -> str:
        """`NotBound`, `Bound`, `DataMigrating` or `Failed`."""
        return self.status.get("phase") or "NotBound"

    @property
    def version(self) -> str | None:
        """The root hash of the dataset's version; `None` until the sources are scanned."""
        return self.pinned.root if self.pinned else self.status.get("root")

    @property
    def version_number(self) -> int | None:
        """The number of the dataset's version. Unlike the root hash, it stays the same when the dataset is copied."""
        return self.pinned.number if self.pinned else self.status.get("version") or None

    @property
    def description(self) -> str:
        """The dataset's description. Change it with `describe`."""
        return str(self.manifest["metadata"].get("annotations", {}).get(DESCRIPTION, ""))

    @property
    def owner(self) -> str:
        """Who answers for the dataset: its creator, until `set_owner` names somebody else."""
        annotations = self.manifest["metadata"].get("annotations", {})
        return str(annotations.get(OWNER) or annotations.get("fluvial.io/creator", ""))

    @property
    def files(self) -> int:
        """The number of files."""
        return self.pinned.files if self.pinned else int(self.status.get("files", 0))

    @property
    def size(self) -> int:
        """The total size in bytes."""
        return self.pinned.size if self.pinned else int(self.status.get("totalBytes", 0))

    @property
    def copies(self) -> list[Json]:
        """The verified copies, each with `storage`, `cluster`, `uri` and `root`, and `absence` during an outage."""
        return list(self.status.get("homes", []))

    @property
    def storage_options(self) -> Json:
        """The options with which pandas, Dask or `datasets` open a `url` as this client's user."""
        return compact(**asdict(self._hub.config.options))

    @cached_property
    def fs(self) -> FluvialFileSystem:
        """The fsspec file system, as this client's user."""
        return FluvialFileSystem(**self.storage_options)

    @property
    def objects(self) -> AsyncObjects:
        """The Vineyard objects of the dataset. It must have a VineyardRuntime and be mounted on this machine."""
        return AsyncDatasetObjects(self.uid)

    def url(self, path: str = "", *, version: Ref | None = None) -> str:
        """The fsspec URL `fluvial://NAMESPACE/NAME/PATH`, with `@VERSION` if a version is given or pinned."""
        return f"fluvial://{self.fs_path(path, version=version)}"

    def fs_path(self, path: str = "", *, version: Ref | None = None) -> str:
        """The `url` without `fluvial://`, as PyArrow wants it beside `filesystem=dataset.fs`."""
        # Use the root hash of a pinned version, not its number: libraries cache by URL, and a dataset that is deleted
        # and created again reuses the numbers for other files.
        ref = self.pinned.root if self.pinned and version is None else self._ref(version)
        return f"{self.namespace}/{self.name}{f'@{ref}' if ref else ''}/{os.fspath(path).lstrip('/')}".rstrip("/")

    async def ls(self, path: str = "") -> list[str]:
        """The entries of a directory, as paths in the dataset."""
        return self._relative(await async_call(self.fs.ls, self.url(path), False))

    async def glob(self, pattern: str) -> list[str]:
        """The paths in the dataset that match a pattern such as `train/**/*.jpg`."""
        return self._relative(await async_call(self.fs.glob, self.url(pattern)))

    async def read_bytes(self, path: str, start: int | None = None, end: int | None = None) -> bytes:
        """A file's contents, or the slice `[start:end]` of them."""
        return await async_call(self.fs.cat_file, self.url(path), start, end)

    async def prefetch(self, names: StrPath | Iterable[StrPath]) -> int:
        """Names the files that will be read next, so that this machine's cache fetches them in the background.

        They are fetched in their order, as far as the cache has room. A name is a path in the dataset or its `url`.
        Other URLs raise `ValueError`, and paths that are no files are ignored.
        Returns how many of the first names were accepted: at most 4,096, fewer while earlier ones are waiting, and
        none unless an agent on this machine caches the dataset.
        """
        given = [names] if isinstance(names, str | os.PathLike) else islice(names, MAX_PREFETCHED)
        paths = [self._path_of(os.fspath(name)) for name in given]
        namespace, named, _ = self.fs._parse(self.url(), None)
        return await async_call(self.fs._session.prefetch, namespace, named, paths)

    async def write_bytes(self, path: str, data: bytes) -> None:
        """Creates or replaces a file of a writable dataset."""
        await async_call(self.fs.pipe_file, self.url(path), data)

    async def flush(self, *, timeout: float = 600) -> Self:
        """Waits until the current version includes all writes that any process has made without a mount."""
        await async_call(wait_for_scan, self.fs._session.hub, self._path, None, timeout)
        return await self._changed()

    async def open(self, path: str, mode: str = "rb") -> IO[Any]:
        """An ordinary, seekable file object. Only the parts that are read are fetched."""
        file: IO[Any] = await async_call(self.fs.open, self.url(path), mode)
        return file

    @asynccontextmanager
    async def as_file(self, path: str) -> AsyncIterator[Path]:
        """A real file or directory, for libraries that need one. See `FluvialFileSystem.as_file`."""
        with ExitStack() as stack:
            yield await async_call(stack.enter_context, self.fs.as_file(self.url(path)))

    async def s3(self, *, ttl: int = 3600, cluster: str | Named | None = None) -> S3Access:
        """A read-only S3 endpoint for the dataset, with keys that last `ttl` seconds."""
        query = {"machine": _host.machine() or None, "ttlSeconds": ttl, "cluster": cluster and name_of(cluster)}
        answer = await self._call("POST", "access", version=self._ref(), **query)
        if not answer["items"]:
            raise self._not_ready("no agent serves S3; start one with `fluvial member run --s3-listen IP:PORT`")
        return S3Access._parse(answer, answer["items"][0])

    async def wait(self, *, timeout: float = 600) -> Self:
        """Waits until the sources are scanned. Raises `NotReady` if they cannot be read."""
        await self._until_usable(timeout)
        return self

    async def rescan(self, *, digests: bool = False, wait: bool = True, timeout: float = 600) -> Self:
        """Lists the sources again, which makes a new version if they have changed.

        With `digests`, the files that have no digest are then read in place, so that the catalog finds duplicates.
        """
        deadline = time.monotonic() + timeout
        request = await request_digests(self) if digests else await self._request_work("rescan-requested")
        if wait:
            await self._until_usable(timeout, request)
        if wait and digests:
            await wait_for_digests(self, request, max(0, deadline - time.monotonic()))
            expire_views()
        return self

    async def report(self) -> list[dict[str, str]]:
        """The files that the last scan or a cutover left out or could not read, with `path`, `reason` and `message`."""
        return await self._hub.rows(f"{self._path}/report")

    async def set_source(
        self,
        source: StrPath | Mapping[str, StrPath] | None = None,
        *,
        options: BackendOptions | None = None,
        include: str | Iterable[str] = (),
        exclude: str | Iterable[str] = (),
        clear_filters: bool = False,
        follow_links: bool | None = None,
        clusters: Names = (),
        cloud: str | None = None,
        region: str | None = None,
        wait: bool = True,
        timeout: float = 600,
    ) -> Self:
        """Changes the given settings of `Client.create_dataset`, and keeps the others. Runs the CLI.

        `clear_filters` removes the earlier patterns. If the new source cannot be read, `NotReady` is raised, and
        the change stays.
        """
        self._require_whole("set_source")
        await self._command(
            "dataset set-source",
            mount=[f"{one['mountPoint']}={one['path']}" for one in mounts(source, Backend("", None))],
            include=as_list(include),
            exclude=as_list(exclude),
            clear_filters=clear_filters,
            follow_links=None if follow_links is None else str(follow_links).lower(),
            cluster=names_of(clusters),
            cloud=cloud,
            region=region,
            **option_flags(options),
        )
        annotations = (await self._changed()).manifest["metadata"].get("annotations", {})
        if wait:
            await self._until_usable(timeout, annotations.get("fluvial.io/rescan-requested"))
        return self

    async def rename(self, name: str) -> Self:
        """Renames the dataset. Its copies, versions, placements, shares and keys move with it. Runs the CLI."""
        self._require_whole("rename")
        await self._flush_own_writes()
        await self._command("dataset rename", name)
        self.manifest = await self._hub.request("GET", self._kind.path(self.namespace, name))
        expire_views()
        return self

    async def free(self) -> None:
        """Empties the caches of the dataset's external engines. The engines restart, and Vineyard loses its objects."""
        if not (await self.refresh()).status.get("engines"):
            raise ValueError(f"no external engine serves {self.name!r}: to free its caches, delete its placements")
        await self._request_work("free-requested")

    async def rank_clusters(self, *, labels: Selector | None = None, tolerate: str | Iterable[str] = ()) -> list[Json]:
        """Ranks the clusters for a job that reads the dataset, best first, each with its `reasons`. Runs the CLI.

        `tolerate` names the cluster taints that the job accepts.
        """
        flags = {"cluster_selector": selector_text(labels), "tolerate": as_list(tolerate)}
        return list(await self._command("schedule explain", output="json", **flags))

    async def diff(self, since: Ref | AsyncDataset, *, renames: bool = True) -> list[Json]:
        """What differs from an earlier version or another dataset, each with `path` and `change`, such as `added`."""
        for dataset in (since, self):
            if isinstance(dataset, AsyncDataset):
                await dataset._scan_now()
        older = (await since.wait()).version if isinstance(since, AsyncDataset) else reference(since)
        return await self._hub.rows(f"{self._path}/diff", to=self._ref(), renames=renames or None, **{"from": older})

    async def column_changes(self, since: Ref, *, timeout: float = 600) -> list[ColumnChange]:
        """The columns that were added, removed or given another type since an earlier version.

        Like `diff`, it scans first. Each file is compared with itself. Warns if the columns of a file that differs are
        not known, and raises `NotReady` if either version is not described.
        """
        older = reference(since)
        await self._scan_now()
        answer = await described(self, timeout, version=self._ref(), since=older)
        why = answer.get("columnChangesNote") or answer.get("contentsMessage") or answer["contentsState"]
        if answer["contentsState"] == "Pending":
            raise Timeout(f"the tables of {self.name!r} are not read after {timeout:g} s: {why}")
        if answer.get("columnChanges") is None:
            raise NotReady(f"the columns of {self.name!r} cannot be compared: {why}", answer["contentsState"])
        if note := answer.get("columnChangesNote"):
            warnings.warn(note, FluvialWarning, stacklevel=2)
        return [ColumnChange._parse(change) for change in answer["columnChanges"]]

    async def about(self, *, timeout: float = 60) -> About:
        """The dataset's owner, readers, tables and README.

        An agent reads the tables a moment after each scan. If that takes longer than `timeout` seconds, the result's
        `contents_state` is `Pending`.
        """
        await self._flush_own_writes()
        return About._parse(await described(self, timeout, version=self._ref()))

    async def at(self, version: Ref) -> Self:
        """The dataset at one version: a number, a tag, a root hash or its start, or a time. Raises `NoSuchVersion`.

        A `datetime` without a zone is in UTC.
        Reads, URLs, mounts, placements and flows of the result keep that version, even if the tag is moved.
        """
        found = await self._call("GET", "versions", version=reference(version))
        dataset = type(self)(self._hub, self._kind, self.manifest)
        dataset.pinned, dataset._shown = Version._parse(found["items"][0]), ("version_number", "files", "size")
        return dataset

    async def versions(self) -> list[Version]:
        """The dataset's versions, oldest first."""
        return [Version._parse(item) for item in (await self._call("GET", "versions"))["items"]]

    async def erase(self, path: str, *, dry_run: bool = False, timeout: float = 600) -> list[int]:
        """Erases a path, which the source must no longer have, from all versions and copies. Runs the CLI.

        Returns the numbers of the versions that had it.
        """
        self._require_whole("erase")
        flags: dict[str, Any] = {"erase": True, "dry_run": dry_run, "timeout": timeout, "output": "json"}
        erased = await self._hub.command("dataset versions", f"{self.name}:{path}", namespace=self.namespace, **flags)
        await self._changed()
        return [version["number"] for version in erased["versions"]]

    async def tag(
        self, name: str, version: Ref | None = None, *, force: bool = False, allow_loss: bool = False
    ) -> Version:
        """Tags a version, so that its files are kept. By default, the sources are scanned and tagged as they are now.

        With `force`, an existing tag of that name is moved. It raises `Conflict` if nothing keeps the files, or if
        the move would lose the last copy of another version, unless `allow_loss`.
        """
        if version is None:
            await self._scan_now()
        consent = {"force": force, "allowLoss": allow_loss or None}
        answer = await self._call("PUT", "tags", tag=name, version=self._ref(version), **consent)
        if warning := answer.get("warning"):
            warnings.warn(warning, FluvialWarning, stacklevel=2)
        await self._changed()
        return Version._parse(answer)

    async def untag(self, name: str, *, allow_loss: bool = False) -> Self:
        """Removes a tag. Files that were kept only for the tagged version may then be deleted.

        A tag that alone keeps the last copy of its version is removed only with `allow_loss`.
        """
        await self._call("DELETE", "tags", tag=name, allowLoss=allow_loss or None)
        return await self._changed()

    async def rollback(self, version: Ref | None = None) -> Self:
        """Makes an earlier version the current one, and the dataset read-only, until `release`."""
        await self._call("PUT", "rollback", version=self._ref(version))
        return await self._changed()

    async def release(self) -> Self:
        """Ends a rollback: the dataset follows its sources again."""
        await self._call("DELETE", "rollback")
        return await self._changed()

    async def lineage(self, version: Ref | None = None) -> Lineage:
        """The jobs that made a version, and those that used it. Default: the pinned version, else all."""
        answer = await self._call("GET", "lineage", version=self._ref(version))
        upstream, downstream = (
            [Job._parse(job) for job in answer.get(side, [])] for side in ("upstream", "downstream")
        )
        return Lineage(upstream, downstream, answer.get("warnings", []))

    async def describe(self, description: str | None) -> Self:
        """Sets the description that the catalog shows and searches. `None` removes it."""
        return await self.patch({"metadata": {"annotations": {DESCRIPTION: description}}})

    async def set_owner(self, owner: str | None) -> Self:
        """Names who answers for the dataset, such as a team. This grants no rights. `None` goes back to the creator."""
        return await self.patch({"metadata": {"annotations": {OWNER: owner}}})

    async def set_model(self, model: str | None) -> Self:
        """Sets or removes the name, such as `org/name`, by which `fluvial mount --models` and pods find the model."""
        return await self.patch({"metadata": {"annotations": {MODEL: model}}})

    async def set_table_names(self, *table_names: str) -> Self:
        """Replaces its names in warehouses, such as `bigquery/shop.sales.orders`, by which lineage events find it."""
        return await self.patch({"metadata": {"annotations": {TABLE_NAMES: ",".join(table_names) or None}}})

    async def set_read_contents(self, read_contents: bool) -> Self:
        """Sets whether an agent reads the files' columns and the README after each scan."""
        return await self.patch({"metadata": {"annotations": {READ_CONTENTS: "true" if read_contents else "false"}}})

    async def set_price(self, price_per_gb_month: float | None) -> Self:
        """States what a GB in its sources costs a month. `None` goes back to the price of a Storage around them."""
        text = None if price_per_gb_month is None else str(price_per_gb_month)
        return await self.patch({"metadata": {"annotations": {PRICE_PER_GB_MONTH: text}}})

    async def share(self, *users: str, groups: str | Iterable[str] = ()) -> list[str]:
        """Lets users and groups read and mount the dataset. Returns everybody with whom it is shared."""
        self._require_whole("share")
        return await change_shares(self, subjects(users, groups), [])

    async def unshare(self, *users: str, groups: str | Iterable[str] = ()) -> list[str]:
        """Revokes what `share` granted. The mounts of these users and groups end."""
        return await change_shares(self, [], subjects(users, groups))

    async def delete(
        self, *, wait: bool = True, timeout: float = 600, remove_copies: bool = False, allow_loss: bool = False
    ) -> None:
        """Deletes the dataset, if it still exists. Its sources stay, and so do its copies unless `remove_copies`."""
        self._require_whole("delete")
        await super().delete(wait=wait, timeout=timeout, remove_copies=remove_copies, allow_loss=allow_loss)

    async def remove_copy(self, storage: str | Named, *, timeout: float = 600, allow_loss: bool = False) -> Self:
        """Removes the dataset's copy from a storage, once the source or another copy has the files. Runs the CLI.

        The last copy of an earlier version is removed only with `allow_loss`.
        """
        self._require_whole("remove_copy")
        await self._command("dataset remove-copy", timeout=timeout, allow_loss=allow_loss, **{"from": name_of(storage)})
        return await self._changed()

    async def place(
        self, *clusters: str | Named, paths: str | Iterable[str] = (), pinned: bool = False
    ) -> AsyncPlacement:
        """Keeps the dataset, or some `paths` of it, cached in these clusters. A later call replaces the choice.

        `Client.create_placement` can choose clusters by label.
        """
        if not (names := [name_of(cluster) for cluster in clusters]):
            raise TypeError("place() needs at least one cluster")
        for name in names:
            with suppress(Forbidden):
                await AsyncResource._get(self._hub, kinds.CLUSTER, "", name)
        spec: Json = {"datasets": {"names": [self.name]}, "clusters": {"names": names}}
        spec |= {"paths": as_list(paths), "pinned": pinned, **compact(version=self._ref())}
        suffix = f"-v{self.pinned.number}" if self.pinned else ""
        name = f"{self.name[: 50 - len(suffix)]}-{self.uid[-8:]}{suffix}"
        await self._flush_own_writes()
        with suppress(NotFound):
            placement = await AsyncPlacement._get(self._hub, kinds.PLACEMENT, self.namespace, name)
            return await placement.patch({"spec": spec})
        manifest = kinds.PLACEMENT.manifest(self.namespace, name, spec, ownerReferences=self._as_owner)
        return await AsyncPlacement._create(self._hub, kinds.PLACEMENT, manifest)

    @overload
    async def protect(
        self, copies: int, *, dry_run: Literal[False] = False, **options: Unpack[RuleOptions]
    ) -> AsyncCopyRule: ...

    @overload
    async def protect(self, copies: int, *, dry_run: Literal[True], **options: Unpack[RuleOptions]) -> RulePlan: ...

    async def protect(
        self, copies: int, *, dry_run: bool = False, **options: Unpack[RuleOptions]
    ) -> AsyncCopyRule | RulePlan:
        """Keeps verified, current copies beside the source, with the tagged versions. `CopyRule.wait` waits for them.

        The rule has the dataset's name, and a later call changes it. `Client.protect` can choose datasets by label.

        Args:
            copies: How many copies to keep, each in another storage.
            dry_run: Change nothing, and return the storages that it would choose and their cost.
            options: See `RuleOptions`.

        """
        self._require_whole("protect")
        await self._flush_own_writes()
        if has_locations(self.name, options):
            return await protect_locations(self._hub, self.namespace, self.name, self.name, copies, options, dry_run)
        spec = rule_spec(self.name, copies, options)
        return await apply_rule(self._hub, self.namespace, self.name, spec, dry_run=dry_run, may_reselect=False)

    async def caches(self) -> dict[str, Mapping[str, Any]]:
        """The state of the dataset's cache in each cluster, with `phase`, `cachedBytes` and `cachedFraction`."""
        found = await AsyncResource._list(self._hub, kinds.CACHE, self.namespace)
        caches = {cache.spec["cluster"]: cache.status for cache in found if cache.spec["dataset"] == self.name}
        if not self.pinned:
            return caches
        return {
            cluster: {**one, "cachedFraction": one["cachedBytes"] / self.size if self.size else 1.0}
            for cluster, status in caches.items()
            for one in status.get("versions", [])
            if one.get("version") == self.pinned.number
        }

    async def create_runtime(
        self,
        engine: str,
        *,
        replicas: int | None = None,
        memory: str | None = None,
        spec: Mapping[str, Any] | None = None,
        exist_ok: bool = False,
    ) -> AsyncResource:
        """Chooses the dataset's cache engine. The runtime is deleted with the dataset.

        Args:
            engine: `alluxio`, `juicefs`, `vineyard`, `thin`, or the kind of any runtime.
            replicas: The number of workers.
            memory: The size of a cache tier in memory, such as `2Gi`.
            spec: More fields of the runtime's spec, as in YAML.
            exist_ok: Return the runtime if it exists with these settings.

        """
        kind = await self._hub.kind(f"{engine.lower().removesuffix('runtime')}runtime")
        tiers = memory and {"levels": [{"mediumtype": "MEM", "path": "/dev/shm", "quota": memory}]}
        fields = {**compact(replicas=replicas, tieredstore=tiers), **(spec or {})}
        manifest = kind.manifest(self.namespace, self.name, fields, ownerReferences=self._as_owner)
        with suppress(NotFound):
            existing = await AsyncResource._get(self._hub, kind, self.namespace, self.name)
            if existing._is_left_by_predecessor_of(await self.refresh()):
                await existing.delete()
        return await AsyncResource._create(self._hub, kind, manifest, exist_ok=exist_ok)

    async def mount(
        self,
        directory: StrPath,
        *,
        cluster: str | Named | None = None,
        node: str | None = None,
        read_only: bool = False,
        owner: tuple[int, int] | None = None,
        allow_other: bool = False,
        timeout: float = 120,
    ) -> AsyncMount:
        """Shows the dataset as a directory until the mount is deleted. The agent needs root for this.

        Args:
            directory: A new or empty directory.
            cluster: Default: a member on this machine, preferably one that has the dataset cached.
            node: A node of `cluster`. Default: the machine of its agent.
            read_only: Mount read-only even if the dataset is writable.
            owner: The user and group ids that own the files. Files in writable folders keep their own owners.
            allow_other: Let every user of the machine enter. Default: only you, or the `owner`.
            timeout: Seconds to wait.

        """
        if node and not cluster:
            raise ValueError("node needs cluster")
        path = Path(os.path.abspath(os.path.expanduser(directory)))
        read_only = read_only or self.pinned is not None
        await self._flush_own_writes()
        ids = owner and {"uid": owner[0], "gid": owner[1]}
        for mount in [] if cluster else await self._local_mounts():
            flags = (mount.spec.get("readOnly", False), mount.spec.get("allowOther", False))
            if (mount.path, mount.spec.get("owner"), flags) == (path, ids, (read_only, allow_other)):
                return mount
        if not cluster and os.path.exists(path) and any(path.iterdir()):
            raise FileExistsError(f"{path} is not empty, and a mount would hide its files")
        member = name_of(cluster) if cluster else await self._best_local_cluster()
        spec = {"dataset": self.name, "cluster": member, "directory": str(path), "readOnly": read_only}
        caller = None if node or os.getuid() == 0 else {"uid": os.getuid(), "gid": os.getgid()}
        spec |= compact(version=self._ref(), node=node, owner=ids, caller=caller, allowOther=allow_other or None)
        manifest = kinds.MOUNT.manifest(self.namespace, None, spec, generateName=f"{self.name[:50]}-")
        try:
            mount = await AsyncMount._create(self._hub, kinds.MOUNT, manifest, wait=timeout)
        except Forbidden:
            if read_only:
                raise
            # A user with whom the dataset is only shared may not write to it, so try again read-only.
            return await self.mount(
                path, cluster=member, node=node, read_only=True, owner=owner, allow_other=allow_other, timeout=timeout
            )
        expire_views()
        return mount

    async def path(self) -> Path:
        """Where the dataset is mounted on this machine or in this pod. Raises `NotReady` if it is not."""
        if volume := _host.volume(self.namespace, self.name, self._ref()) or _host.socket_mount(self.uid):
            return volume
        if mounts := await self._local_mounts():
            return mounts[0].path
        raise self._not_ready("it is not mounted here; call mount(), or read it with open() or url()", "NotMounted")

    def _flow(self) -> AsyncFlow:
        return AsyncFlow(self._hub, self.namespace, dataset_reference(self))

    def _ref(self, version: Ref | None = None) -> str | None:
        version = self.pinned if version is None else version
        return None if version is None else reference(version)

    def _require_whole(self, method: str) -> None:
        if self.pinned:
            raise ValueError(f"{method}() applies to all versions: call it on the dataset, not on what at() returns")

    async def _flush_own_writes(self) -> None:
        await async_call(flush, self._hub.config.server, self._path)

    async def _scan_now(self) -> None:
        """Scans the sources so that the current version matches them. Raises `NotReady` if the scan fails."""
        try:
            why = await self._scan()
        except Forbidden as error:
            await self._changed()
            warnings.warn(f"this is {self.name!r} as of its last scan: {error}", FluvialWarning, stacklevel=3)
            return
        if why:
            message = f"the sources of {self.name!r} cannot be scanned: {why}; at() selects an earlier listing"
            raise NotReady(message, "SourceUnreadable")

    async def _scan(self) -> str | None:
        """Scans the sources, or returns why it cannot."""
        await self._flush_own_writes()
        if self.pinned:
            return None
        deadline = time.monotonic() + SCAN_SECONDS
        why: str | None
        try:
            answer = await self._call("POST", "scan")
            while not answer["done"] and time.monotonic() < deadline:
                answer = await self._call("GET", "scan")
            why = answer.get("warning") if answer["done"] else f"the scan has not ended within {SCAN_SECONDS} s"
        except (Forbidden, NotFound) as error:
            why = str(error)
        await self._changed()
        return why

    async def _call(self, method: str, part: str, **query: Any) -> Json:
        await self._flush_own_writes()
        return dict((await self._hub.send(method, f"{self._path}/{part}", query=query)).json())

    async def _changed(self) -> Self:
        expire_views()
        return await self.refresh()

    def _path_of(self, name: str) -> str:
        """The plain path in the dataset for a path or one of the dataset's URLs."""
        if "://" in name:
            if not name.startswith(top := f"{self.url()}/"):
                raise ValueError(f"{name} is not below {top}: give a path in the dataset, or its url()")
            name = name.removeprefix(top)
        return "/".join(part for part in name.split("/") if part not in ("", "."))

    def _relative(self, paths: list[str]) -> list[str]:
        prefix = f"{self.fs_path()}/"
        return [path.removeprefix(prefix) for path in paths if path.startswith(prefix)]

    async def _local_clusters(self) -> list[str]:
        return list((await self._hub.request("GET", f"{self._path}/clusters", machine=_host.machine()))["items"])

    async def _best_local_cluster(self) -> str:
        if not (clusters := await self._local_clusters()):
            raise self._not_ready("no agent runs on this machine to mount it; read it with open() or url()")
        caches = {}
        with suppress(Forbidden):
            caches = await self.caches()
        engines = {engine["cluster"] for engine in (await self.refresh()).status.get("engines", [])}
        if self.pinned:
            # Prefer the clusters that keep this version: a copy in a directory can be read only by its own cluster.
            kept_in = (await self._call("GET", "versions", version=self._ref()))["items"][0]["keptIn"]
            keepers = {copy["cluster"] for copy in self.copies if copy["storage"] in kept_in}
            clusters = [name for name in clusters if name in keepers or name in caches] or clusters
        return max(sorted(clusters), key=lambda name: (name in engines, caches.get(name, {}).get("cachedBytes", 0)))

    async def _local_mounts(self) -> list[AsyncMount]:
        try:
            mounts = await AsyncMount._list(self._hub, kinds.MOUNT, self.namespace)
        except Forbidden:
            return []
        mounts = [m for m in mounts if m.spec["dataset"] == self.name and m._was_mounted()]
        mounts = [m for m in mounts if not _host.is_job_mount(m.path)]
        number = self.pinned and self.pinned.number
        mounts = [m for m in mounts if (m.status.get("version", 0) if m.spec.get("version") else None) == number]
        clusters = await self._local_clusters() if mounts else []
        here = _host.dataset_mounts(self.namespace, self.name).values()
        return [m for m in mounts if m.uid in here or (m.spec["cluster"] in clusters and not m.spec.get("node"))]

    async def _until_usable(self, timeout: float, request: str | None = None) -> None:
        failing_since = None
        async for _ in self._poll("scanned", timeout):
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


class AsyncDatasetObjects(AsyncObjects):
    """The objects of one dataset, whose Vineyard socket is found in a local mount of that dataset."""

    def __init__(self, uid: str) -> None:
        super().__init__()
        self._uid = uid

    def _mounted(self) -> Path | None:
        return _host.socket_mount(self._uid)
