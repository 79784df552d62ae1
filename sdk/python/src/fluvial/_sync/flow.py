# Generated from _async/flow.py by tools/unasync.py (`just fix`). Do not edit.
"""The chained style: `dataset.migrate(…).preload(…).process(…).run()`."""

from __future__ import annotations

import os
import re
import warnings
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from types import ModuleType
from typing import TYPE_CHECKING, Any, Literal

from .. import _kinds as kinds
from .._fs.changes import flush
from .._host import is_job_mount
from .._process import Work, script
from .._specs import Named, bytes_per_second, dataset_reference, is_location, is_uri, name_of, selects
from .._steps import Step, StepOptions, append, assemble
from .._util import Json, StrPath, as_list, call, compact
from .._versions import split_reference
from ..errors import ApiError, FluvialWarning, Forbidden, NotFound, Unavailable
from ..triggers import Cron, OnEvent
from .resource import Resource
from .run import Run
from .transport import Transport

if TYPE_CHECKING:
    from typing import Unpack

DRY_RUN_TTL_SECONDS = 600
CHECKED_PATHS = 20
RestoreTier = Literal["bulk", "standard", "expedited"]


class Steps(ABC):
    """The steps that can follow a dataset or another step. Each also takes `StepOptions`, and returns a new flow."""

    @abstractmethod
    def _flow(self) -> Flow:
        """The flow that the next step is appended to."""

    def migrate(
        self,
        to: str | Named | Sequence[str | Named],
        *,
        mode: Literal["copy", "move"] = "copy",
        verify: Literal["checksum", "read-back"] = "checksum",
        parallelism: int | None = None,
        max_cost: float | None = None,
        max_delete: int | None = None,
        storage_class: str | None = None,
        headers: Mapping[str, str] | None = None,
        restore_archived: bool | RestoreTier = False,
        **options: Unpack[StepOptions],
    ) -> Flow:
        """Makes a verified copy of the dataset.

        Args:
            to: A storage or its name, or a list of them; the bytes then cross each priced link once. A single URI
                exports there instead, and the hub does not track that copy.
            mode: `move` removes the copies in other storages afterwards. Sources are never deleted.
            verify: Trust the store's checksums, or read every byte back.
            parallelism: A fixed number of streams. Default: as many as the line and the stores take.
            max_cost: Fail without copying if all targets together cost more, or if the cost is unknown.
            max_delete: Keep the previous copy if more files have left the source. Default: half.
            storage_class: As for `sync`.
            headers: As for `sync`.
            restore_archived: As for `sync`.
            options: See `StepOptions`.

        """
        target = {"externalStorage": {"uri": to}} if is_uri(to) else _in_storage(to)
        spec = compact(
            to=target, mode=mode, verify=verify, parallelism=parallelism, maxCost=max_cost, maxDelete=max_delete
        )
        return self._migration("migrate", spec | _for_buckets(storage_class, headers, restore_archived), options)

    def sync(
        self,
        to: str | Named | Sequence[str | Named],
        path: str | None = None,
        *,
        follow: bool = False,
        interval: int | None = None,
        no_delete: bool = False,
        bwlimit: int | str | None = None,
        max_delete: int | None = None,
        allow_empty: bool = False,
        allow_stale: bool = False,
        keep: str | int | None = None,
        keep_foreign: bool = False,
        delete_before: bool = False,
        delete_foreign: bool = False,
        server_side: bool = False,
        through: str | None = None,
        keep_locks: bool = False,
        keep_owners: bool = False,
        cluster: str | None = None,
        take_over: bool = False,
        verify: Literal["checksum", "read-back"] = "checksum",
        parallelism: int | None = None,
        max_cost: float | None = None,
        dry_run: bool = False,
        storage_class: str | None = None,
        headers: Mapping[str, str] | None = None,
        restore_archived: bool | RestoreTier = False,
        **options: Unpack[StepOptions],
    ) -> Flow:
        """Brings a plain copy at a fixed path up to date, writing only what has changed.

        Args:
            to: A storage or its name, a list of them, or `pvc://CLAIM/DIR`.
            path: The directory in the storage. Default: that of the last sync, or the dataset's name.
            follow: Keep going until cancelled, so that no later step ever starts.
            interval: The seconds between the full listings of `follow`. Default: from 10, up to 600 while idle.
            no_delete: Only add and replace files, and remove none.
            bwlimit: The most bytes per second, or a text such as `10M`.
            max_delete: Stop if more files would be removed. Default: half.
            allow_empty: Let a source without files empty the copy.
            allow_stale: If the source cannot be listed, read another copy instead of failing.
            keep: How long the copy keeps replaced and removed files, such as `30d`. `0` keeps none. Default: `7d`.
            keep_foreign: Stop rather than replace or take over a file that Fluvial did not write.
            delete_before: Remove the files that have left the source before copying, to make room.
            delete_foreign: Make an exact mirror: also remove files that Fluvial did not write, within `max_delete`.
            server_side: Have the store copy what its own checksums can prove. Those files get no digests.
            through: The cluster whose agent reads the source, and relays it compressed to the target's agent.
            keep_locks: Between S3 stores, keep storage classes, retention dates and legal holds.
            keep_owners: Keep numeric owners. In a directory or a claim, an administrator must allow it.
            cluster: The cluster that has the claim. Default: that of the Dataset.
            take_over: Overwrite a copy that another fleet has claimed, or that a restored hub has lost track of.
            verify: Trust the store's checksums and the earlier passes, or read every byte back.
            parallelism: A fixed number of streams. Default: as many as the line and the stores take.
            max_cost: Fail without copying if the changes cost more, or if the cost is unknown.
            dry_run: Write nothing; the run's `report()` lists what would change.
            storage_class: The class of the objects that are written, such as `STANDARD_IA`. Default: the storage's.
            headers: Set on every object, such as `Cache-Control`, `x-amz-meta-NAME` or `x-amz-tagging`.
            restore_archived: Restore archived objects and wait for them, which can take days. `True` is `bulk`.
            options: See `StepOptions`.

        """
        if interval is not None and not follow:
            raise ValueError("interval needs follow=True")
        is_claim = isinstance(to, str) and to.startswith("pvc://")
        if (path if is_claim else cluster) is not None:
            raise ValueError("path is for a storage, and cluster is for pvc://CLAIM/DIR")
        if is_location(to) and not is_claim:
            raise ValueError("a step syncs to a storage: for a directory or a URI, call client.sync(dataset, to)")
        spec = compact(mode="sync", verify=verify, parallelism=parallelism, maxCost=max_cost, maxDelete=max_delete)
        target = {"externalStorage": compact(uri=to, cluster=cluster)} if is_claim else _in_storage(to, path)
        spec |= {"to": target, "dryRun": dry_run}
        spec |= _enabled(
            allowEmpty=allow_empty,
            allowStale=allow_stale,
            keepForeign=keep_foreign,
            deleteBefore=delete_before,
            deleteForeign=delete_foreign,
            keepLocks=keep_locks,
        )
        spec |= _enabled(takeOver=take_over, serverSide=server_side, keepOwners=keep_owners, noDelete=no_delete)
        spec |= compact(
            bytesPerSecond=bytes_per_second(bwlimit), through=through, keep=None if keep is None else str(keep)
        )
        if follow:
            spec["follow"] = compact(intervalSeconds=interval)
        return self._migration("sync", spec | _for_buckets(storage_class, headers, restore_archived), options)

    def verify(
        self,
        storage: str | Named | None = None,
        *,
        repair: bool = False,
        take_over: bool = False,
        old_source: bool = False,
        read_source: bool = False,
        allow_left_out: bool = False,
        **options: Unpack[StepOptions],
    ) -> Flow:
        """Reads the dataset's copies again, and fails if one differs. The run's `report()` names the files.

        Args:
            storage: Verify only the copies in this storage.
            repair: Write missing and damaged files again, from another copy or the source. With `old_source`, copy
                the files that only the old source has changed.
            take_over: After a hub was restored, take back the copies that have changed since its snapshot.
            old_source: After a cutover, check instead that nobody has written to the old source since.
            read_source: With `old_source`, read every file, even if its size, time and ETag are unchanged.
            allow_left_out: With `old_source`, succeed despite entries that were not copied and cannot be compared.
            options: See `StepOptions`.

        """
        spec = {"mode": "verify", **_enabled(takeOver=take_over, oldSource=old_source, readSource=read_source)}
        spec |= _enabled(allowLeftOut=allow_left_out)
        return self._migration("verify", {"to": _in_storage(storage), "repair": repair, **spec}, options)

    def cutover(
        self,
        to: str | Named | None = None,
        path: str | None = None,
        *,
        deadline: int | None = None,
        max_delete: int | None = None,
        allow_empty: bool = False,
        keep: str | int | None = None,
        keep_foreign: bool = False,
        delete_before: bool = False,
        delete_foreign: bool = False,
        server_side: bool = False,
        through: str | None = None,
        keep_locks: bool = False,
        undo: bool = False,
        abandon_changes: bool = False,
        source_lost: bool = False,
        read_source: bool = False,
        allow_left_out: bool = False,
        relocate_tables: bool = False,
        verify: Literal["checksum", "read-back"] = "checksum",
        parallelism: int | None = None,
        max_cost: float | None = None,
        storage_class: str | None = None,
        headers: Mapping[str, str] | None = None,
        restore_archived: bool | RestoreTier = False,
        **options: Unpack[StepOptions],
    ) -> Flow:
        """Syncs until both ends are equal, then makes the copy the dataset's source.

        Args:
            to: A storage or its name.
            path: As for `sync`.
            deadline: Fail if the source still changes this many seconds after the first pass. Default: 30.
            max_delete: As for `sync`.
            allow_empty: As for `sync`.
            keep: As for `sync`.
            keep_foreign: As for `sync`.
            delete_before: As for `sync`.
            delete_foreign: As for `sync`.
            server_side: As for `sync`.
            through: As for `sync`.
            keep_locks: As for `sync`.
            undo: Read from the original sources again, unless they are gone or lack more than `max_delete` files.
            abandon_changes: With `undo`: go back although the original sources lack changes made since the cutover.
            source_lost: The source is gone: verify a copy and make it the source as it is. Without `to`, that is
                the copy with the latest version.
            read_source: Read every file at both ends in the first pass, and compare the objects' metadata and tags.
            allow_left_out: Switch despite entries that the dataset cannot hold, or tables or locks that stay behind.
            relocate_tables: Write metadata for Iceberg tables at their new place. `run.status["tables"]` names it.
            verify: As for `sync`.
            parallelism: As for `sync`.
            max_cost: As for `sync`.
            storage_class: As for `sync`.
            headers: As for `sync`.
            restore_archived: As for `sync`.
            options: See `StepOptions`.

        """
        spec = compact(
            mode="cutover", deadlineSeconds=deadline, maxDelete=max_delete, keep=None if keep is None else str(keep)
        )
        spec |= _enabled(
            allowEmpty=allow_empty, keepForeign=keep_foreign, deleteBefore=delete_before, deleteForeign=delete_foreign
        )
        spec |= _enabled(readSource=read_source, allowLeftOut=allow_left_out, sourceLost=source_lost)
        spec |= compact(verify=verify, parallelism=parallelism, maxCost=max_cost, through=through)
        spec |= _enabled(abandonChanges=abandon_changes)
        spec |= _enabled(relocateTables=relocate_tables, serverSide=server_side, keepLocks=keep_locks)
        spec |= _for_buckets(storage_class, headers, restore_archived)
        return self._migration("cutover", {"to": _in_storage(to, path), "undo": undo, **spec}, options)

    def _migration(self, name: str, spec: dict[str, Any], options: StepOptions) -> Flow:
        flow = self._flow()
        return flow._then(name, kinds.MIGRATE, {"from": {"dataset": flow._reference}, **flow._pin, **spec}, options)

    def preload(
        self,
        path: str | Iterable[str] = "/",
        *,
        cluster: str | Named | None = None,
        page_cache: bool = False,
        rescan: bool = False,
        **options: Unpack[StepOptions],
    ) -> Flow:
        """Fetches files into the dataset's caches.

        A dataset without a cache gets one: in `cluster`, else where the flow has migrated it, else at its source.

        Args:
            path: One or more files or directories.
            cluster: Default: every cluster that caches the dataset.
            page_cache: Also load the files into memory.
            rescan: List the sources again first.
            options: See `StepOptions`.

        """
        flow = self._flow()
        if not (paths := as_list(path)):
            raise ValueError("there are no paths to load: pass '/' for all of the dataset")
        spec = compact(
            dataset=flow._reference,
            target=[{"path": f"/{one.strip('/')}"} for one in paths],
            cluster=cluster and name_of(cluster),
            tier="page-cache" if page_cache else None,
            loadMetadata=rescan,
        )
        return flow._then("preload", kinds.LOAD, spec | flow._pin, options)

    def process(
        self,
        work: Work,
        *,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        include: Sequence[ModuleType] = (),
        cluster: str | Named | None = None,
        mount_path: StrPath | None = None,
        sub_path: str | None = None,
        volumes: Mapping[str, str | Named] | None = None,
        env: Mapping[str, object] | None = None,
        image: str | None = None,
        interpreter: str | None = None,
        resources: Mapping[str, str | float] | None = None,
        **options: Unpack[StepOptions],
    ) -> Flow:
        """Runs code in the cluster that has the data. `Run.result` brings its result back.

        Args:
            work: A function, which is called with the dataset's `Path`; the text of a shell script; the path of a
                script; or a command as a list. Scripts find the dataset at `$FLUVIAL_DATA`.
            args: More arguments for the function.
            kwargs: Its keyword arguments.
            include: Modules of yours that the function uses, besides its own package, and that the cluster lacks.
            cluster: Default: the one that has the dataset, or can get it soonest.
            mount_path: Where the dataset is mounted, for this process only. Default for scripts: `/data`.
            sub_path: Mount only this part of it.
            volumes: More datasets by mount path, such as a writable one for the output, or `other.at("v1")`.
            env: Environment variables. Everybody who may read the operation can read them.
            image: The image on Kubernetes. Default: the official one of this Python version.
            interpreter: The program that runs the function or script.
            resources: Limits, such as `{"cpu": 2, "memory": "4Gi"}`.
            options: See `StepOptions`.

        """
        flow = self._flow()
        # A function receives the path as an argument, so mount the dataset where it does not hide the files in /data.
        mount_path = mount_path or ("/run/dataset" if callable(work) else "/data")
        variables = {"FLUVIAL_DATA": os.fspath(mount_path), **(env or {})}
        claims = [(f"volume-{n}", path, flow._local(data)) for n, (path, data) in enumerate((volumes or {}).items())]
        processor = script(work, args, kwargs or {}, include, interpreter) | compact(
            image=image,
            env=[{"name": name, "value": str(value)} for name, value in variables.items()],
            volumes=[{"name": name, "persistentVolumeClaim": {"claimName": claim}} for name, _, claim in claims],
            volumeMounts=[{"name": name, "mountPath": os.fspath(path)} for name, path, _ in claims],
            resources=compact(limits={name: str(limit) for name, limit in (resources or {}).items()}),
        )
        mounted = compact(mountPath=os.fspath(mount_path), subPath=(sub_path or "").strip("/") or None)
        spec = compact(
            dataset=flow._reference | flow._pin | mounted,
            processor={"script": processor},
            cluster=cluster and name_of(cluster),
        )
        return flow._then("process", kinds.PROCESS, spec, options)

    def backup(
        self, repository: str | Named, *, check: bool = False, allow_stale: bool = False, **options: Unpack[StepOptions]
    ) -> Flow:
        """Writes a snapshot to a repository, and with `check` verifies the repository's structure afterwards.

        If the source cannot be listed it fails, or with `allow_stale` reads a copy of the last known version.
        """
        flow = self._flow()
        spec = {"dataset": flow._dataset, "repository": name_of(repository), "check": check, "allowStale": allow_stale}
        return flow._then("backup", kinds.BACKUP, spec | flow._pin, options)

    def restore(
        self,
        repository: str | Named,
        *,
        to: str | Named | None = None,
        directory: StrPath | None = None,
        cluster: str | Named | None = None,
        snapshot: str | None = None,
        from_dataset: str | None = None,
        paths: str | Iterable[str] = (),
        parallelism: int | None = None,
        **options: Unpack[StepOptions],
    ) -> Flow:
        """Restores a snapshot. For a dataset that does not exist, begin with `client.flow(name)`.

        Args:
            repository: Where the snapshot is.
            to: The storage that gets the dataset's restored copy.
            directory: A new or empty directory to restore into instead.
            cluster: The member that has `directory`.
            snapshot: A snapshot's ID or its start. Default: the newest.
            from_dataset: Use the newest snapshot of this `NAME` or `NAMESPACE/NAME`.
            paths: The files and directories to restore. Default: all.
            parallelism: The number of streams. Default: 16.
            options: See `StepOptions`.

        """
        flow = self._flow()
        if flow._version:
            raise ValueError("a version never changes: restore the dataset itself, and choose with snapshot=")
        if from_dataset and "/" not in from_dataset:
            from_dataset = f"{flow._namespace}/{from_dataset}"
        spec = compact(
            dataset=flow._dataset,
            repository=name_of(repository),
            storage=to and name_of(to),
            directory=compact(path=directory and os.path.abspath(directory), cluster=cluster and name_of(cluster)),
            snapshot=snapshot,
            fromDataset=from_dataset,
            paths=as_list(paths),
            parallelism=parallelism,
        )
        return flow._then("restore", kinds.RESTORE, spec, options)


class Flow(Steps):
    """Steps that have not been started. A flow is immutable, so it can be extended and run many times."""

    def __init__(self, hub: Transport, namespace: str, dataset: str, steps: tuple[Step, ...] = ()) -> None:
        self._hub, self._namespace, self._named, self._steps = hub, namespace, dataset, steps
        self._dataset, self._version = split_reference(dataset)

    def __repr__(self) -> str:
        return f"<Flow {', '.join(f'{step.name}({step.dataset})' for step in self._steps)}: start it with run()>"

    def on(self, dataset: str | Named) -> Flow:
        """Applies the steps that follow to another dataset of the namespace."""
        return Flow(self._hub, self._namespace, self._local(dataset), self._steps)

    def to_manifest(self, name: str | None = None, *, parameters: Mapping[str, object] | None = None) -> Json:
        """The object that `run` creates: the operation itself for one plain step, otherwise a DataFlow."""
        kind, spec = assemble(self._steps, parameters or {})
        # Keep the name short, to leave room for the suffixes of runs, steps and attempts.
        stem = re.sub(r"[^a-z0-9]", "-", self._steps[0].dataset)[:16].lstrip("0123456789-").rstrip("-") or "run"
        return kind.manifest(self._namespace, name, dict(spec), generateName=None if name else f"{stem}-")

    def run(
        self,
        name: str | None = None,
        *,
        trigger: Cron | OnEvent | None = None,
        parameters: Mapping[str, object] | None = None,
        priority: int | None = None,
        ttl: int | None = None,
        dry_run: bool = False,
    ) -> Run:
        """Hands the steps to the hub, and returns without waiting for them.

        Args:
            name: The run's name. Default: a generated one.
            trigger: Run on a schedule or on events, instead of once.
            parameters: Values for `${parameters.NAME}` in the steps.
            priority: Queued operations with a higher priority start first.
            ttl: Seconds to keep the run, with its log and result, after it ends. Default: until it is deleted.
            dry_run: Only plan. The plan appears in the run's status.

        """
        if not isinstance(trigger, Cron | OnEvent | None):
            raise TypeError(f"a trigger is a fluvial.Cron or a fluvial.OnEvent, not {trigger!r}")
        manifest = self.to_manifest(name, parameters=parameters)
        kind = kinds.OPERATIONS[manifest["kind"]]
        ttl = DRY_RUN_TTL_SECONDS if dry_run and ttl is None else ttl
        manifest["spec"] |= compact(priority=priority, ttlSecondsAfterFinished=ttl, dryRun=dry_run or None)
        manifest["spec"] |= trigger._spec() if trigger else {}
        for dataset in {name for step in self._steps for name in step.datasets()}:
            call(flush, self._hub.config.server, kinds.DATASET.path(self._namespace, dataset))
        loads = self._check_names()
        self._hub.request("POST", kind.collection(self._namespace), manifest, dryRun="All", requireReferences=True)
        if not trigger:
            self._check_volumes()
            self._check_paths()
            self._warn_of_losses()
        for step, nearby in [] if dry_run else loads:
            # The user may lack the rights for this, or a restore may not have created the dataset yet. The load's
            # status then says what is missing.
            with suppress(Forbidden, NotFound):
                self._ensure_cache(step, nearby)
        run = Run._create(self._hub, kind, manifest)
        run._started_here = True
        return run

    @property
    def _reference(self) -> Json:
        return {"name": self._dataset, "namespace": self._namespace}

    @property
    def _pin(self) -> Json:
        return compact(version=self._version)

    def _local(self, dataset: str | Named) -> str:
        if getattr(dataset, "namespace", self._namespace) != self._namespace:
            raise ValueError(f"{dataset!r} is not in the flow's namespace {self._namespace!r}")
        return dataset_reference(dataset)

    def _flow(self) -> Flow:
        return self

    def _then(self, verb: str, kind: kinds.Kind, spec: Json, options: StepOptions) -> Flow:
        steps = append(self._steps, verb, kind, self._dataset, spec, options)
        return Flow(self._hub, self._namespace, self._named, steps)

    def _check_names(self) -> list[tuple[Step, str | None]]:
        """Checks that the named clusters, storages and repositories exist, so that a typo fails at once.

        Returns each load step, with the cluster to which earlier steps will have copied its dataset.
        """
        loads, homes = [], dict[str, str]()
        for step in self._steps:
            storage = step.spec.get("storage") or step.spec.get("to", {}).get("storage", {}).get("name")
            named = {kinds.CLUSTER: step.spec.get("cluster"), kinds.REPOSITORY: step.spec.get("repository")}
            several = [(kinds.STORAGE, one.get("name")) for one in step.spec.get("to", {}).get("storages", [])]
            for kind, name in [*named.items(), (kinds.STORAGE, storage), *several]:
                if name and "${" not in name:
                    with suppress(Forbidden):
                        found = Resource._get(self._hub, kind, "", name)
                        if kind == kinds.STORAGE:
                            homes[step.dataset] = found.spec["cluster"]
            if step.kind == kinds.LOAD and "${" not in step.spec.get("cluster", ""):
                loads.append((step, homes.get(step.dataset)))
        return loads

    def _warn_of_losses(self) -> None:
        """Names the files that a cutover loses by going back to an earlier version."""
        for step in self._steps:
            if step.spec.get("sourceLost") and (version := step.spec.get("version")):
                path = f"{kinds.DATASET.path(self._namespace, step.dataset)}/loss"
                try:
                    lines = (self._hub.request("GET", path, version=version))["lines"]
                except ApiError as error:
                    lines = [f"the files that are lost by going back cannot be listed: {error}"]
                if lines:
                    warnings.warn("\n".join(lines), FluvialWarning, stacklevel=3)

    def _check_volumes(self) -> None:
        """Fails if a process mounts a dataset that does not exist. The hub would let the process wait for it."""
        restored = {step.dataset for step in self._steps if step.kind == kinds.RESTORE}
        for name in {name for step in self._steps for name in step.datasets()[1:] if "${" not in name} - restored:
            with suppress(Forbidden):
                try:
                    Resource._get(self._hub, kinds.DATASET, self._namespace, name)
                except NotFound:
                    # On Kubernetes, the name may be that of an ordinary PersistentVolumeClaim.
                    clusters = Resource._list(self._hub, kinds.CLUSTER, "")
                    if all(cluster.status.get("platform") != "kubernetes" for cluster in clusters):
                        raise

    def _check_paths(self) -> None:
        """Fails if a load names a path that the dataset lacks, so that the mistake shows before any step has run."""
        for step in self._steps:
            if step.kind in (kinds.PROCESS, kinds.RESTORE) or step.spec.get("loadMetadata"):
                return  # This step may add files, so later paths cannot be checked.
            for target in step.spec.get("target", [])[:CHECKED_PATHS]:
                if target["path"] != "/" and "${" not in target["path"]:
                    tree = f"{kinds.DATASET.path(self._namespace, step.dataset)}/tree"
                    query = {"path": target["path"], "stat": True, "root": step.spec.get("version")}
                    try:
                        with suppress(Forbidden, Unavailable):
                            self._hub.send("GET", tree, query=query, retry=False)
                    except NotFound as error:
                        if error.reason != "NotFound":
                            raise
                        message = f"Dataset {step.dataset!r} has no {target['path']!r}: see its ls(), or call rescan()"
                        raise NotFound(message, error.reason, error.code) from None

    def _ensure_cache(self, load: Step, nearby: str | None) -> None:
        """Creates a placement if nothing caches the dataset. The hub would otherwise let the load wait for a cache."""
        hub, namespace, wanted = self._hub, self._namespace, load.spec.get("cluster")
        dataset = Resource._get(hub, kinds.DATASET, namespace, load.dataset)
        holders = [cluster] if (cluster := dataset.labels.get("fluvial.io/cluster")) else []
        holders += [engine["cluster"] for engine in dataset.status.get("engines", [])]
        if version := load.spec.get("version"):
            holders.clear()
        for mount in Resource._list(hub, kinds.MOUNT, namespace):
            if is_job_mount(mount.spec["directory"]) or mount.spec.get("version") != version:
                continue
            if mount.spec["dataset"] == dataset.name and mount.status.get("mode") != "read-write":
                holders.append(mount.spec["cluster"])
        for placement in Resource._list(hub, kinds.PLACEMENT, namespace):
            if placement._is_left_by_predecessor_of(dataset) or placement.spec.get("version") != version:
                continue
            if selects(placement.spec["datasets"], dataset.name, dataset.labels):
                holders += placement.status.get("clusters") or ["(not chosen yet)"]
        cluster = wanted or nearby or dataset.status.get("sourceCluster")
        if cluster and not (wanted in holders if wanted else holders):
            spec = compact(
                datasets={"names": [dataset.name]}, clusters={"names": [cluster]}, onDemand=True, version=version
            )
            manifest = kinds.PLACEMENT.manifest(
                namespace, None, spec, generateName=f"{dataset.name[:40]}-preload-", ownerReferences=dataset._as_owner
            )
            Resource._create(hub, kinds.PLACEMENT, manifest)


def _enabled(**flags: bool) -> dict[str, bool]:
    return {name: True for name, is_set in flags.items() if is_set}


def _for_buckets(storage_class: str | None, headers: Mapping[str, str] | None, restore: bool | RestoreTier) -> Json:
    lines = [f"{name}: {value}" for name, value in (headers or {}).items()]
    tier = "bulk" if restore is True else restore or None
    return compact(storageClass=storage_class, headers=lines or None, restoreArchived=tier)


def _in_storage(storage: str | Named | Sequence[str | Named] | None, path: str | None = None) -> dict[str, Any]:
    if isinstance(storage, Sequence) and not isinstance(storage, str):
        if not storage or any(is_uri(one) for one in storage):
            raise ValueError("a list of targets needs at least one storage, and cannot hold URIs")
        targets = [compact(name=name_of(one), path=path) for one in storage]
        return {"storages": targets} if len(targets) > 1 else {"storage": targets[0]}
    return {} if storage is None else {"storage": compact(name=name_of(storage), path=path)}
