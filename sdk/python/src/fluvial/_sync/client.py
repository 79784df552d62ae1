# Generated from _async/client.py by tools/unasync.py (`just fix`). Do not edit.
"""The entry point: one user's connection to a hub."""

from __future__ import annotations

import math
import os
import warnings
from collections.abc import Generator, Iterable, Mapping
from contextlib import closing, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, overload

from .. import _kinds as kinds
from .._config import Options
from .._manifests import load_manifests
from .._rules import RuleOptions, RulePlan, has_locations, rule_spec
from .._specs import (
    Backend,
    BackendOptions,
    Choice,
    Named,
    Names,
    Places,
    Selector,
    as_arguments,
    choice,
    dataset_reference,
    is_uri,
    location_uri,
    mounts,
    names_of,
    selector_text,
)
from .._util import Json, StrPath, as_list, compact, merged
from .._versions import split_reference
from ..errors import FluvialWarning, Forbidden, NotFound
from .administration import Administration
from .backups import Backups
from .catalog import Catalog
from .dataset import DESCRIPTION, OWNER, READ_CONTENTS, Dataset
from .flow import Flow
from .infrastructure import Cluster, Mount, Placement, Repository, Storage
from .locations import as_command_failure, ask_about
from .resource import Resource
from .rules import CopyRule, apply_rule, protect_locations
from .run import Run
from .storages import Storages
from .syncing import sync_and_wait
from .transport import Transport
from .watch import EventType, changes

if TYPE_CHECKING:
    from typing import Self, Unpack

_CLASSES: dict[kinds.Kind, type[Resource]] = {
    kinds.CLUSTER: Cluster,
    kinds.COPY_RULE: CopyRule,
    kinds.DATASET: Dataset,
    kinds.MOUNT: Mount,
    kinds.PLACEMENT: Placement,
    kinds.REPOSITORY: Repository,
    kinds.STORAGE: Storage,
    **dict.fromkeys(kinds.OPERATIONS.values(), Run),
}


class Event(NamedTuple):
    """A change that a watch has seen."""

    type: EventType
    resource: Resource


class Client(Administration, Backups, Catalog, Storages):
    """A connection to a hub. It can be pickled, and used after a fork.

    Without arguments it uses `$FLUVIAL_KUBECONFIG`, else `$FLUVIAL_SERVER`, else a pod's
    `/var/run/secrets/fluvial.io/kubeconfig`, else `~/.config/fluvial/kubeconfig`.

    Methods that list or watch take `namespace="*"` for all namespaces, and `labels` as a dict or as a selector such as
    `"team in (a, b)"`. With `exist_ok`, methods that create return an object that already exists with these settings,
    and leave its credentials as they are.

    Args:
        kubeconfig: The file that `fluvial up` or `fluvial user create` wrote.
        context: A context in it. Default: the current one.
        server: The hub's URL.
        token: A user's token, or one from an identity provider.
        token_file: A file with a token, which may be replaced at any time.
        ca_file: The fleet's CA certificate.
        namespace: The default namespace. Default: the context's, else `default`.
        timeout: Seconds to wait for each response.

    """

    def __init__(
        self,
        kubeconfig: StrPath | None = None,
        *,
        context: str | None = None,
        server: str | None = None,
        token: str | None = None,
        token_file: StrPath | None = None,
        ca_file: StrPath | None = None,
        namespace: str | None = None,
        timeout: float = 60,
    ) -> None:
        self._hub = Transport(Options.resolve(kubeconfig, context, server, token, token_file, ca_file), timeout)
        self.server = self._hub.config.server
        self.namespace = namespace or self._hub.config.namespace

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.server} namespace={self.namespace!r}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the client's connections."""
        self._hub.close()

    def get_dataset(self, name: str, namespace: str | None = None) -> Dataset:
        """Gets a dataset, or raises `NotFound`. `NAME@REF` gives one version, as `Dataset.at` does."""
        name, ref = split_reference(name) if isinstance(name, str) else (name, None)
        dataset = Dataset._get(self._hub, kinds.DATASET, namespace or self.namespace, name)
        return dataset.at(ref) if ref else dataset

    def list_datasets(self, namespace: str | None = None, *, labels: Selector | None = None) -> list[Dataset]:
        """Lists the datasets, ordered by name."""
        return Dataset._list(self._hub, kinds.DATASET, namespace or self.namespace, labels)

    def create_dataset(
        self,
        name: str,
        source: StrPath | Mapping[str, StrPath] | None = None,
        *,
        options: BackendOptions | None = None,
        include: str | Iterable[str] = (),
        exclude: str | Iterable[str] = (),
        follow_links: bool = False,
        clusters: Names = (),
        cloud: str | None = None,
        region: str | None = None,
        writable: bool = False,
        description: str | None = None,
        owner: str | None = None,
        read_contents: bool = True,
        labels: Mapping[str, str] | None = None,
        rescan_every: str | None = None,
        spec: Mapping[str, Any] | None = None,
        namespace: str | None = None,
        exist_ok: bool = False,
        wait: bool = True,
        timeout: float = 600,
    ) -> Dataset:
        """Registers files as a dataset. Nothing is copied.

        Args:
            name: Lower-case letters, digits and hyphens.
            source: A directory on a member's machine, a URI such as `s3://bucket/prefix`, or several by their path in
                the dataset. A dataset for Vineyard objects has none.
            options: Such as `endpoint` and `access_key_id`. Credentials go into a Secret.
            include: Take only files that match one of these patterns, as in `.gitignore`, such as `*.parquet`.
            exclude: Leave out the files and directories that match, such as `.git`.
            follow_links: In directories, take what symbolic links point to, as a Hugging Face snapshot needs.
            clusters: The clusters that have the source's directories. Default: the first that finds them.
            cloud: The cloud that it is in, for links and their prices.
            region: Its region in that cloud.
            writable: Programs, mounts and processes may write to the source. A missing directory is created, if a
                member runs on this machine.
            description: What the dataset holds, for the catalog and its search.
            owner: Who answers for it, such as a team. Default: the user who creates it.
            read_contents: Let an agent read the files' columns and the README after each scan.
            labels: Labels by which placements and rules can select the dataset.
            rescan_every: An interval such as `10m`.
            spec: More fields of the spec, as in YAML.
            namespace: Default: the client's.
            exist_ok: Return the dataset if it exists with these settings.
            wait: Wait for the first scan. Turn it off for a source that only a runtime can read.
            timeout: Seconds to wait.

        Raises:
            NotReady: The source cannot be read. The dataset is removed again.

        """
        backend = Backend(f"{name}-options", options)
        selection = compact(include=as_list(include), exclude=as_list(exclude), followLinks=follow_links or None)
        sources = [mount | selection | compact(cloud=cloud, region=region) for mount in mounts(source, backend)]
        fields = compact(mounts=sources, accessModes=["ReadWriteMany"] if writable else None)
        annotations = {
            "fluvial.io/rescan-every": rescan_every,
            "fluvial.io/source-clusters": ",".join(names_of(clusters)) or None,
            DESCRIPTION: description,
            OWNER: owner,
            READ_CONTENTS: None if read_contents else "false",
        }
        manifest = kinds.DATASET.manifest(
            namespace or self.namespace,
            name,
            merged(fields, spec or {}),
            labels=dict(labels or {}),
            annotations=compact(**annotations),
        )
        given = source.values() if isinstance(source, Mapping) else [source]
        folders = [Path(one).expanduser() for one in given if one and not is_uri(one)]
        if writable and (missing := [folder for folder in folders if not folder.exists()]):
            # Create the missing folders if a member runs on this machine. If that fails, the scan reports them.
            with suppress(Forbidden, OSError):
                for folder in missing if Dataset(self._hub, kinds.DATASET, manifest)._local_clusters() else []:
                    folder.mkdir(parents=True, exist_ok=True)
        return Dataset._create(
            self._hub, kinds.DATASET, manifest, backend, exist_ok=exist_ok, wait=timeout if wait else None
        )

    def get_cluster(self, name: str) -> Cluster:
        """Gets a cluster, or raises `NotFound`."""
        return Cluster._get(self._hub, kinds.CLUSTER, "", name)

    def list_clusters(self, *, labels: Selector | None = None) -> list[Cluster]:
        """Lists the member clusters of the fleet."""
        return Cluster._list(self._hub, kinds.CLUSTER, "", labels)

    def get_placement(self, name: str, namespace: str | None = None) -> Placement:
        """Gets a placement, or raises `NotFound`."""
        return Placement._get(self._hub, kinds.PLACEMENT, namespace or self.namespace, name)

    def list_placements(self, namespace: str | None = None, *, labels: Selector | None = None) -> list[Placement]:
        """Lists the placements, which say where datasets are cached."""
        return Placement._list(self._hub, kinds.PLACEMENT, namespace or self.namespace, labels)

    def create_placement(
        self,
        name: str,
        *,
        datasets: str | Iterable[str | Named] | Mapping[str, str],
        clusters: Choice = (),
        count: int | None = None,
        spread_by: str | None = None,
        paths: str | Iterable[str] = (),
        pinned: bool = False,
        failover_after: str | None = None,
        tolerate: str | Iterable[str] = (),
        on_demand: bool = False,
        expires_at: datetime | None = None,
        expire_after_idle: str | None = None,
        namespace: str | None = None,
        exist_ok: bool = False,
    ) -> Placement:
        """Keeps datasets cached in clusters. `Placement.wait` waits for the caches.

        Args:
            name: Unique in the namespace.
            datasets: Names, or a dict of labels to match.
            clusters: Names, or a dict of labels to match. Default: all.
            count: How many of those clusters to use. Default: all.
            spread_by: `cloud`, `region`, `zone` or a label, over whose values to spread the caches.
            paths: The parts to cache. Default: everything.
            pinned: Never evict.
            failover_after: How long a cluster may be unreachable before another replaces it, such as `5m`.
            tolerate: The cluster taints to tolerate.
            on_demand: Fetch nothing ahead: cache files when they are read or loaded.
            expires_at: When to release the caches.
            expire_after_idle: Release the caches once they have been unused for this long, such as `30d`.
            namespace: Default: the client's.
            exist_ok: Return the placement if it exists with these settings.

        """
        versions: set[str | None] = set()
        if not isinstance(datasets, Mapping):
            named = [
                split_reference(dataset_reference(one))
                for one in ([datasets] if isinstance(datasets, str) else datasets)
            ]
            datasets, versions = [name for name, _ in named], {version for _, version in named}
        if len(versions) > 1:
            raise ValueError("the datasets of a placement must name the same version, or none: make one for each")
        spec = compact(
            datasets=choice(datasets),
            version=next(iter(versions), None),
            clusters=choice(clusters) | compact(count=count, spreadBy=spread_by, tolerations=as_list(tolerate)),
            paths=as_list(paths),
            pinned=pinned,
            failoverAfter=failover_after,
            onDemand=on_demand or None,
            expiresAt=expires_at and f"{expires_at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}",
            expireAfterIdle=expire_after_idle,
        )
        manifest = kinds.PLACEMENT.manifest(namespace or self.namespace, name, spec)
        return Placement._create(self._hub, kinds.PLACEMENT, manifest, exist_ok=exist_ok)

    def get_copy_rule(self, name: str, namespace: str | None = None) -> CopyRule:
        """Gets a copy rule, or raises `NotFound`."""
        return CopyRule._get(self._hub, kinds.COPY_RULE, namespace or self.namespace, name)

    def list_copy_rules(self, namespace: str | None = None, *, labels: Selector | None = None) -> list[CopyRule]:
        """Lists the copy rules, which say how many copies datasets have."""
        return CopyRule._list(self._hub, kinds.COPY_RULE, namespace or self.namespace, labels)

    @overload
    def protect(
        self,
        name: str,
        *,
        datasets: Choice | Places,
        copies: int,
        namespace: str | None = None,
        dry_run: Literal[False] = False,
        **options: Unpack[RuleOptions],
    ) -> CopyRule: ...

    @overload
    def protect(
        self,
        name: str,
        *,
        datasets: Choice | Places,
        copies: int,
        namespace: str | None = None,
        dry_run: Literal[True],
        **options: Unpack[RuleOptions],
    ) -> RulePlan: ...

    def protect(
        self,
        name: str,
        *,
        datasets: Choice | Places,
        copies: int,
        namespace: str | None = None,
        dry_run: bool = False,
        **options: Unpack[RuleOptions],
    ) -> CopyRule | RulePlan:
        """Creates or changes a rule that keeps copies of many datasets. `CopyRule.wait` waits for the copies.

        Args:
            name: Unique in the namespace.
            datasets: Names, directories and URIs, or a dict of labels to match, which also takes in later datasets.
                With a directory or a URI here or in `storages`, it waits for the copies.
            copies: How many copies to keep of each dataset, besides its source.
            namespace: Default: the client's.
            dry_run: Change nothing, and return the storages that it would choose and their cost.
            options: See `RuleOptions`.

        """
        namespace = namespace or self.namespace
        if has_locations(datasets, options):
            return protect_locations(self._hub, namespace, name, datasets, copies, options, dry_run)
        spec = rule_spec(datasets, copies, options)
        return apply_rule(self._hub, namespace, name, spec, dry_run=dry_run, may_reselect=True)

    def sync(
        self,
        source: StrPath | Named,
        to: Places,
        *,
        include: str | Iterable[str] = (),
        exclude: str | Iterable[str] = (),
        follow_links: bool = False,
        profile: str | None = None,
        endpoint_url: str | None = None,
        no_sign_request: bool = False,
        create_bucket: bool = False,
        options: BackendOptions | None = None,
        namespace: str | None = None,
        timeout: float = 86400,
        **settings: Any,
    ) -> Json:
        """Makes or updates a verified copy, and waits for it. Files that have left the source are removed.

        A directory or a URI is registered as a dataset or a storage, unless it is known already. The files land exactly
        there. The result is the sync's status, or with `dry_run` its plan.

        Args:
            source: A directory such as `./photos`, a URI, a dataset or its name.
            to: A directory, a URI, a storage or its name, or a list of them.
            include: Take only files that match one of these patterns, as in `.gitignore`. The sync fails if it takes
                none of the source's files.
            exclude: Leave out what matches, even if it is included; `!PATTERN` makes an exception. Such files at the
                target are left alone.
            follow_links: Take what symbolic links point to.
            profile: The AWS profile. Default: the identity that the cloud's own tools would use, on a local fleet.
            endpoint_url: The server of the buckets.
            no_sign_request: Read a public bucket without an account.
            create_bucket: Create the bucket of a target URI if it does not exist. A dry run creates none.
            options: As for `create_dataset`. A key that begins with `source.` or `target.` is for that end only.
            namespace: Default: the client's.
            timeout: Seconds to wait.
            settings: As for `Dataset.sync`, such as `no_delete`, `bwlimit`, `follow` and `dry_run`.

        Raises:
            CommandFailed: The sync was refused, has failed, or has not ended in time.

        """
        named = compact(profile=profile, endpoint=endpoint_url, allow_anonymous=no_sign_request or None)
        if twice := named.keys() & (options or {}).keys():
            raise ValueError(f"{min(twice)} is given both as a parameter and in options: give only one")
        selection = compact(include=as_list(include), exclude=as_list(exclude), followLinks=follow_links or None)
        selection |= compact(createBucket=create_bucket or None)
        (origin,) = as_arguments(source)
        options = {**named, **(options or {})}
        with as_command_failure():
            return sync_and_wait(
                self._hub, namespace or self.namespace, origin, as_arguments(to), options, selection, settings, timeout
            )

    def cutover(
        self,
        source: StrPath,
        to: StrPath | None = None,
        *,
        include: str | Iterable[str] = (),
        exclude: str | Iterable[str] = (),
        follow_links: bool = False,
        options: BackendOptions | None = None,
        namespace: str | None = None,
        timeout: float = 86400,
        **settings: Any,
    ) -> Json:
        """Syncs a directory or a URI to another until both are equal, switches to the second, and waits for that.

        The arguments, the result and the errors are those of `sync`. `settings` are those of `Dataset.cutover`, such as
        `deadline` and `undo`, or `dry_run`. An undo needs no `options`.
        """
        selection = compact(include=as_list(include), exclude=as_list(exclude), followLinks=follow_links or None)
        old, new = location_uri(source), [] if to is None else [location_uri(to)]
        with as_command_failure():
            return sync_and_wait(
                self._hub, namespace or self.namespace, old, new, options or {}, selection, settings, timeout, "cutover"
            )

    def verify_old_source(
        self,
        source: StrPath,
        to: StrPath | None = None,
        *,
        repair: bool = False,
        read_source: bool = False,
        allow_left_out: bool = False,
        options: BackendOptions | None = None,
        namespace: str | None = None,
        timeout: float = 86400,
    ) -> Json:
        """Checks that nothing was written to a directory or a URI since its cutover, and returns the status.

        Args:
            source: The old location.
            to: The location that it was cut over to.
            repair: Copy the files that only the old location has changed. Nothing is removed.
            read_source: As for `Dataset.verify`.
            allow_left_out: As for `Dataset.verify`.
            options: As for `sync`. Default: those of the cutover.
            namespace: Default: the client's.
            timeout: Seconds to wait.

        Raises:
            CommandFailed: The old location has changed or, with `repair`, both have changed the same file.

        """
        settings = {"old_source": True, "repair": repair, "read_source": read_source, "allow_left_out": allow_left_out}
        old, new = location_uri(source), [] if to is None else [location_uri(to)]
        with as_command_failure():
            return sync_and_wait(
                self._hub, namespace or self.namespace, old, new, options or {}, {}, settings, timeout, "verify"
            )

    def ls(self, location: StrPath, *, recursive: bool = False, options: BackendOptions | None = None) -> list[Json]:
        """Lists a directory or a URI without registering it. Each entry has a `path` and a `type`.

        Args:
            location: A directory on this machine, or a URI.
            recursive: Include subdirectories.
            options: As for `sync`, such as `profile`, `endpoint` and `allow_anonymous`.

        """
        uri = location_uri(location)
        entries: list[Json] = []
        page: Json = {}
        while not page or page["next"]:
            wanted = {"recursive": recursive, "after": page.get("next")}
            page = (ask_about(self._hub, self.namespace, uri, [], options, list=wanted, dryRun=True))["list"]
            entries += page["items"]
        if reasons := page["skipped"].get("reasons"):
            warnings.warn(f"some entries are left out: {reasons}", FluvialWarning, stacklevel=2)
        return entries

    def compare(
        self,
        source: StrPath,
        target: StrPath,
        *,
        include: str | Iterable[str] = (),
        exclude: str | Iterable[str] = (),
        follow_links: bool = False,
        options: BackendOptions | None = None,
    ) -> list[Json]:
        """Reads two directories or URIs, and returns the files that are not equal, each with `path` and `reason`.

        Nothing is registered or written. The arguments are those of `sync`.
        """
        ends = (location_uri(source), location_uri(target))
        selection = compact(include=as_list(include), exclude=as_list(exclude), followLinks=follow_links)
        answer = ask_about(self._hub, self.namespace, *ends, options, compare=True, dryRun=True, **selection)
        path = answer["comparison"]["reportPath"]
        return self._hub.rows(f"{path}/report") if path else []

    def flow(self, dataset: str, namespace: str | None = None) -> Flow:
        """Begins a flow on a dataset that need not exist yet, such as one to restore."""
        return Flow(self._hub, namespace or self.namespace, dataset_reference(dataset))

    def get_run(self, name: str, namespace: str | None = None) -> Run:
        """The flow or operation of this name, whatever its kind."""
        namespace, refusal = namespace or self.namespace, None
        for kind in kinds.OPERATIONS.values():
            try:
                with suppress(NotFound):
                    return Run._get(self._hub, kind, namespace, name)
            except Forbidden as error:
                refusal = error
        raise refusal or NotFound(f"there is no operation {name!r} in namespace {namespace!r}", "NotFound", 404)

    def list_runs(self, namespace: str | None = None, *, labels: Selector | None = None) -> list[Run]:
        """The flows and operations of all kinds, oldest first."""
        runs = []
        for kind in kinds.OPERATIONS.values():
            runs += Run._list(self._hub, kind, namespace or self.namespace, labels)
        return sorted(runs, key=lambda run: run.manifest["metadata"]["creationTimestamp"])

    def get_resource(self, kind: str, name: str, namespace: str | None = None) -> Resource:
        """An object of any kind, such as `Link` or `AlluxioRuntime`."""
        found = self._hub.kind(kind)
        return _class(found)._get(self._hub, found, namespace or self.namespace, name)

    def list_resources(
        self, kind: str, namespace: str | None = None, *, labels: Selector | None = None
    ) -> list[Resource]:
        """The objects of any kind."""
        found = self._hub.kind(kind)
        return _class(found)._list(self._hub, found, namespace or self.namespace, labels)

    def apply(
        self, manifests: Mapping[str, Any] | Iterable[Mapping[str, Any]] | StrPath, *, dry_run: bool = False
    ) -> list[Resource]:
        """Creates objects from dicts, YAML text or a `Path`, and merges them into those that exist.

        With `dry_run`, each object is only validated, independently of the others.
        """
        if isinstance(manifests, os.PathLike):
            manifests = Path(manifests).read_text(encoding="utf-8")
        if isinstance(manifests, str):
            manifests = load_manifests(manifests)
        documents = [manifests] if isinstance(manifests, Mapping) else list(manifests)
        if not all(isinstance(one, Mapping) and one.get("kind") and one.get("metadata") for one in documents):
            raise ValueError("each manifest needs a kind and metadata; to read a file, pass a pathlib.Path")
        return [self._apply(document, "All" if dry_run else None) for document in documents]

    def watch(
        self,
        kind: str,
        name: str | None = None,
        *,
        namespace: str | None = None,
        labels: Selector | None = None,
        timeout: float = math.inf,
    ) -> Generator[Event, None, None]:
        """Yields `ADDED` for each existing object, then every change.

        It reconnects by itself, and never ends silently: it raises `Timeout` after `timeout` seconds, or the reason why
        it cannot go on. After a very long outage, several changes of one object may arrive as one.
        """
        found = self._hub.kind(kind)
        path = found.collection(namespace or self.namespace)
        selectors = compact(labelSelector=selector_text(labels), fieldSelector=name and f"metadata.name={name}")
        with closing(changes(self._hub, path, selectors, timeout)) as events:
            for change, manifest in events:
                yield Event(change, _class(found)(self._hub, found, manifest))

    def _apply(self, document: Mapping[str, Any], dry_run: str | None) -> Resource:
        kind = self._hub.kind(document["kind"])
        manifest = merged(kind.manifest(self.namespace, None), document)
        if name := manifest["metadata"].get("name"):
            with suppress(NotFound):
                path = kind.path(manifest["metadata"].get("namespace", ""), name)
                return _class(kind)(self._hub, kind, self._hub.request("PATCH", path, manifest, dryRun=dry_run))
        if dry_run:
            path = kind.collection(manifest["metadata"].get("namespace", ""))
            return _class(kind)(self._hub, kind, self._hub.request("POST", path, manifest, dryRun=dry_run))
        return _class(kind)._create(self._hub, kind, manifest)


def _class(kind: kinds.Kind) -> type[Resource]:
    return _CLASSES.get(kind, Resource)
