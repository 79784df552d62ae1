"""Clusters, storages, backup repositories, placements and mounts."""

from __future__ import annotations

import os
import time
import warnings
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from .. import _host
from .. import _kinds as kinds
from .._fs.changes import SCAN_SECONDS
from .._fs.session import expire_views
from .._program import option_flags
from .._query import QueryResult, bind
from .._specs import BackendOptions, Named, Names, name_of, names_of, selects
from .._util import Json, async_sleep, compact
from ..errors import FluvialWarning, Forbidden, NotFound, NotReady, Timeout, Unavailable
from .objects import SOCKET_NAME
from .resource import AsyncResource

if TYPE_CHECKING:
    from typing import Self

# The copies that are still in a storage. Those that are moving sort first, so if the first row is stalled, all are.
_COPIES_LEFT = """select h.namespace || '/' || h.dataset, d.drain_problem, d.drain_stalled from homes h
    join datasets d on d.namespace = h.namespace and d.name = h.dataset
    where h.storage = ? order by 3 nulls first, 1 limit 3"""


class AsyncCluster(AsyncResource):
    """A member of the fleet: a Kubernetes cluster or plain machines."""

    _shown = ("state",)

    @property
    def state(self) -> str:
        """`Pending`, `Ready`, `Suspect`, `NeedsUpgrade`, `Unreachable` or `Leaving`."""
        return str(self.status.get("state", "Pending"))

    async def approve(self) -> Self:
        """Admits a cluster that has registered itself. To deny the request, delete the cluster."""
        return await self.patch({"spec": {"approval": "Approved"}})

    async def nodes(self) -> list[Json]:
        """The cluster's nodes that cache data, as of its last report. Runs the CLI."""
        return list(await self._command("node list", output="json"))

    async def remove_node(self, name: str) -> None:
        """Removes a node and revokes its certificates. Runs the CLI."""
        await self._command("node remove", name)

    async def drain(self, drained: bool = True) -> Self:
        """Stops assigning work to the cluster, and moves its caches to other clusters. `False` undoes that."""
        return await self.patch({"spec": {"drain": drained}})


class AsyncStorage(AsyncResource):
    """A directory or bucket for copies of datasets."""

    _shown = ("uri", "cluster")
    _left = ""

    @property
    def uri(self) -> str:
        """The storage's location."""
        return str(self.spec["uri"])

    @property
    def cluster(self) -> str:
        """The cluster that the storage belongs to."""
        return str(self.spec["cluster"])

    async def check(self) -> None:
        """Asks the storage's cluster to write and delete a test file. Raises `NotReady` if that fails."""
        answer = await self._hub.request("POST", f"{self._path}/check")
        if answer.get("writable") is None:
            raise Unavailable(f"Storage {self.name!r} was not checked: {answer['message']}")
        if not answer["writable"]:
            raise self._not_ready(answer["message"], "NotWritable")

    async def diagnose(self, *, clusters: Names = ()) -> Json:
        """Asks `clusters`, by default those that use the storage, to try every call that Fluvial needs. Runs the CLI.

        Returns `ok`, and `clusters` with the outcome of their `calls` and the permissions that are missing.
        """
        return dict(await self._command("storage check", check=False, cluster=names_of(clusters), output="json"))

    async def set(self, *, cluster: str | Named | None = None, options: BackendOptions | None = None) -> Self:
        """Gives a bucket another cluster, or replaces the given options and keys. Runs the CLI."""
        await self._command("storage set", cluster=cluster and name_of(cluster), **option_flags(options))
        return await self.refresh()

    async def drain(self, drained: bool = True, *, wait: bool = True, timeout: float = 86400) -> Self:
        """Moves all copies, with their kept versions, to other storages. This storage then accepts no new copies.

        `False` lets it take copies again. With `wait`, it returns when the storage can be deleted, or raises
        `NotReady` if the copies that are left cannot move. The drain then stays in force.
        """
        await self.patch({"spec": {"draining": drained}})
        if drained and self._observed:
            await self._request_work("retry-requested")
        if drained and wait:
            await self._until_drained(timeout)
        return self

    async def _until_drained(self, timeout: float) -> None:
        query = {"sql": bind(_COPIES_LEFT, (self.name,)), "format": "table"}
        async for _ in self._poll("drained", timeout):
            if not self.spec.get("draining"):
                raise NotReady(f"the drain of Storage {self.name!r} was undone", "Undone")
            if self._observed and self._condition("Drained").get("status") == "True":
                return
            with suppress(Unavailable):
                left = QueryResult(await self._hub.request("POST", kinds.QUERY, query)).rows
                self._left = "".join(f"; {dataset}: {problem or 'moving'}" for dataset, problem, _ in left)
                if self._observed and self._condition("Drained").get("reason") == "Stalled":
                    raise NotReady(f"Storage {self.name!r} cannot be drained: {self._waiting_for()}", "Stalled")

    async def adopt(self, *, dry_run: bool = False) -> list[Json]:
        """Takes the copies that another fleet has left in the storage into the catalog, with their history.

        Returns each copy with `path`, `namespace`, `dataset`, `version`, `tags`, `notes` and `outcome`: `Adopted`,
        `Known` or `Skipped`. It warns of those that are skipped.
        """
        copies: list[Json] = []
        query = compact(dryRun="All" if dry_run else None)
        while True:
            page = await self._hub.request("POST", f"{self._path}/adopt", **query)
            copies += page["copies"]
            if not page.get("continue"):
                break
            query["continue"] = page["continue"]
        if skipped := [copy for copy in copies if copy["outcome"] not in ("Adopted", "Known")]:
            first = f"{skipped[0]['path']}: {'; '.join(skipped[0]['notes'])}"
            message = f"{len(skipped)} of {len(copies)} copies in {self.name!r} cannot be adopted, such as {first}"
            warnings.warn(message, FluvialWarning, stacklevel=2)
        expire_views()
        return copies

    def _waiting_for(self) -> str:
        return f"{self._condition('Drained').get('message', '')}{self._left}"

    async def _until_usable(self, timeout: float) -> None:
        try:
            await self.check()
        except Unavailable as error:
            warnings.warn(str(error), FluvialWarning, stacklevel=4)


class AsyncRepository(AsyncResource):
    """A restic repository for backups."""

    async def snapshots(self, *, timeout: float = 600) -> list[Json]:
        """The newest 200 snapshots, newest first, each with `id`, `time`, `dataset`, `files` and `bytes`."""
        try:
            await self._maintain("list", timeout)
        except Forbidden:
            # A team may not request a listing. It gets its own snapshots, as of the listing that follows each backup.
            return list(await self._hub.command("repository snapshots", self.name, output="json"))
        return list(self.status.get("snapshots", []))

    async def check(self, *, read_data: bool = False, timeout: float = 86400) -> list[str]:
        """Checks the repository's structure and, with `read_data`, all its contents. Returns the problems found."""
        await self._maintain("check", timeout, "data " if read_data else "")
        return list(self.status["lastCheck"].get("problems", []))

    async def prune(self, *, timeout: float = 86400) -> None:
        """Applies the retention rules and frees unused space."""
        await self._maintain("prune", timeout)

    async def _maintain(self, task: str, timeout: float, prefix: str = "") -> None:
        request = await self._request_work(f"{task}-requested", prefix)
        async for _ in self._poll(f"{task.removesuffix('e')}ed", timeout):
            if self.status.get(f"{task}Handled", "").endswith(request):
                break
        self._is_ready(tolerate="Damaged")

    async def _until_usable(self, timeout: float) -> None:
        async for _ in self._poll("open", timeout):
            if self._is_ready(tolerate="Locked"):
                return

    def _is_ready(self, tolerate: str) -> bool:
        ready = self._condition("Ready")
        if ready.get("status") == "False" and ready["reason"] != tolerate:
            raise self._not_ready(ready["message"], ready["reason"])
        return ready.get("status") == "True"


class AsyncPlacement(AsyncResource):
    """A rule for which clusters cache which datasets. Deleting it removes the caches."""

    _shown = ("clusters",)
    _missing = ""

    @property
    def clusters(self) -> list[str]:
        """The chosen clusters. `status["reasons"]` explains the choice."""
        return list(self.status.get("clusters", []))

    async def wait(self, *, timeout: float = 86400) -> Self:
        """Waits until every chosen cluster has cached the data. Raises `NotReady` if the data does not fit."""
        async for _ in self._poll("filled", timeout):
            try:
                self._missing = await self._first_missing()
            except (NotFound, Unavailable) as error:
                self._missing = str(error)
            if not self._missing:
                break
        expire_views()
        return self

    def _waiting_for(self) -> str:
        return self._missing

    async def _first_missing(self) -> str:
        if not (self._observed and self.clusters and self.status.get("datasets")):
            return f"no cluster or no dataset is chosen: {self.status.get('reasons', {})}"
        choice = self.spec["datasets"]
        names = choice.get("names", [])
        if choice.get("selector") is not None:
            datasets = await AsyncResource._list(self._hub, kinds.DATASET, self.namespace)
            names = [dataset.name for dataset in datasets if selects(choice, dataset.name, dataset.labels)]
        paths = {path.strip("/") for path in self.spec.get("paths") or ["/"]}
        for name in names:
            for cluster in self.clusters:
                cache = await AsyncResource._get(self._hub, kinds.CACHE, self.namespace, f"{name}.{cluster}")
                status, why = cache.status, cache._waiting_for()
                if self.spec.get("version"):
                    own = [one for one in status.get("versions", []) if self.name in one.get("placements", [])]
                    status, why = (own[0], own[0].get("message", "")) if own else ({}, "")
                    reason = status.get("reason", "")
                    if status.get("phase") == "Failed" and reason in ("NoSuchVersion", "VersionGone"):
                        raise self._not_ready(why, reason)
                if (covered := status.get("paths")) and not paths.issubset(covered):
                    return f"{name} in {cluster} has not begun to cache these paths"
                if (phase := status.get("phase", "Pending")) != "Ready":
                    problem = f"{name} in {cluster} is {phase} {why}".strip()
                    if phase == "Partial":
                        raise self._not_ready(problem, "NoSpace")
                    return problem
        return ""


class AsyncMount(AsyncResource):
    """A mounted dataset. As a context manager it gives its path, and unmounts at the end."""

    _shown = ("path",)

    @property
    def path(self) -> Path:
        """The directory, on the machine of the cluster that mounts it."""
        return Path(self.spec["directory"])

    def __fspath__(self) -> str:
        return str(self.path)

    async def __aenter__(self) -> Path:
        return self.path

    async def __aexit__(self, *_: object) -> None:
        await self.delete()

    async def delete(
        self, *, wait: bool = True, timeout: float = 60, remove_copies: bool = False, allow_loss: bool = False
    ) -> None:
        """Unmounts the dataset, and waits until the writes can be read as a version. Open files stay usable."""
        deadline = time.monotonic() + timeout
        await super().delete(wait=wait, timeout=timeout, remove_copies=remove_copies, allow_loss=allow_loss)
        while wait and self._is_mounted_here():
            if time.monotonic() > deadline:
                raise Timeout(f"{self.path} is still mounted after {timeout:g} s: its agent may be down")
            await async_sleep(0.05)
        if wait and self.status.get("mode") == "read-write" and self._was_mounted():
            with suppress(Forbidden, NotFound):
                await self._scan_writes()
        expire_views()

    async def _scan_writes(self) -> None:
        dataset = await AsyncResource._get(self._hub, kinds.DATASET, self.namespace, self.spec["dataset"])
        # Skip the scan if an engine serves the dataset, since the engine stops with its last mount. Skip it too if the
        # version does not come from a scan, as after a restore, because a scan would replace that version.
        if dataset.status.get("engines") or not dataset.status.get("scannedRoot"):
            return
        request = await dataset._request_work("rescan-requested")
        async for _ in dataset._poll("scanned", SCAN_SECONDS):
            # If a later request has replaced ours, the scan for that request answers ours too.
            latest = dataset.manifest["metadata"].get("annotations", {}).get("fluvial.io/rescan-requested")
            if dataset.status.get("rescanHandled") in (request, latest):
                return
            if (scanned := dataset._condition("Scanned")).get("reason") == "SourceUnreadable":
                raise dataset._not_ready(scanned["message"], "SourceUnreadable")

    def _was_mounted(self) -> bool:
        """Whether the last report said so. A mount goes on while its cluster cannot be reached."""
        return self.status.get("phase") in ("Mounted", "Unreachable")

    def _is_mounted_here(self) -> bool:
        if _host.is_occupied_by(self.uid):
            return True
        return self._was_mounted() and os.path.exists(self.path / SOCKET_NAME)

    async def _until_usable(self, timeout: float) -> None:
        try:
            async for _ in self._poll("mounted", timeout):
                if self.status.get("phase") == "Mounted":
                    return
                if self.status.get("phase") == "Failed":
                    raise self._not_ready(self._waiting_for(), "Failed")
                self._require_mount_privileges()
        except Timeout as error:
            # Raise NotReady, so that the mount is deleted again: the agent would retry forever, and the caller has no
            # object with which to stop it.
            raise self._not_ready(self._waiting_for() or str(error), "Timeout") from None
