# Generated from _async/storages.py by tools/unasync.py (`just fix`). Do not edit.
"""The client's methods for the places that hold copies and backups."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Literal

from .. import _kinds as kinds
from .._passwords import repository_password
from .._specs import (
    SYSTEM_NAMESPACE,
    Backend,
    BackendOptions,
    Named,
    Selector,
    location_uri,
    name_of,
)
from .._util import StrPath, compact
from ..errors import NotFound, NotReady
from .infrastructure import Cluster, Repository, Storage
from .locations import ask_about
from .transport import Transport

# The stores whose own tools keep an identity on this machine.
_CLOUDS = ("s3://", "gs://", "az://", "oss://")


class Storages:
    """The client's methods for storages and backup repositories."""

    _hub: Transport
    namespace: str

    def get_storage(self, name: str) -> Storage:
        """Gets a storage, or raises `NotFound`."""
        return Storage._get(self._hub, kinds.STORAGE, "", name)

    def list_storages(self, *, labels: Selector | None = None) -> list[Storage]:
        """Lists the storages, which hold the copies of datasets."""
        return Storage._list(self._hub, kinds.STORAGE, "", labels)

    def create_storage(
        self,
        name: str,
        location: StrPath,
        *,
        cluster: str | Named | None = None,
        options: BackendOptions | None = None,
        capacity: int | None = None,
        cloud: str | None = None,
        region: str | None = None,
        price_per_gb_month: float | None = None,
        price_per_thousand_reads: float | None = None,
        price_per_thousand_writes: float | None = None,
        price_per_gb_restored: float | None = None,
        price_per_thousand_restores: float | None = None,
        check_every: str | None = None,
        check: bool = True,
        exist_ok: bool = False,
    ) -> Storage:
        """Registers a directory or bucket as a place for copies.

        Args:
            name: Unique in the fleet.
            location: A directory, or a URI such as `s3://bucket/prefix`.
            cluster: The cluster that it belongs to. Optional if there is only one.
            options: As for `create_dataset`.
            capacity: The most bytes to keep there.
            cloud: The cloud that it is in, for links and their prices.
            region: Its region in that cloud.
            price_per_gb_month: The price of keeping a GB for a month.
            price_per_thousand_reads: The price of 1,000 requests that read.
            price_per_thousand_writes: The price of 1,000 requests that write, copy or list.
            price_per_gb_restored: The price of restoring a GB of archived objects.
            price_per_thousand_restores: The price of 1,000 requests that restore an archived object.
            check_every: The pause between two checks that the storage answers and has its copies, such as `1m`.
            check: Write a test file. If that fails, `NotReady` is raised and the storage is removed again.
            exist_ok: Return the storage if it exists with these settings.

        """
        backend = Backend(f"{name}-storage-options", options, SYSTEM_NAMESPACE)
        spec = compact(uri=location_uri(location), cluster=self._cluster(cluster), capacityBytes=capacity)
        spec |= compact(cloud=cloud, region=region, checkEvery=check_every, pricePerGbMonth=price_per_gb_month)
        spec |= compact(
            pricePerThousandReads=price_per_thousand_reads, pricePerThousandWrites=price_per_thousand_writes
        )
        spec |= compact(pricePerGbRestored=price_per_gb_restored, pricePerThousandRestores=price_per_thousand_restores)
        manifest = kinds.STORAGE.manifest("", name, spec | backend.fields())
        return Storage._create(
            self._hub, kinds.STORAGE, manifest, backend, exist_ok=exist_ok, wait=self._hub.timeout if check else None
        )

    def get_repository(self, name: str) -> Repository:
        """Gets a backup repository, or raises `NotFound`."""
        return Repository._get(self._hub, kinds.REPOSITORY, "", name)

    def list_repositories(self, *, labels: Selector | None = None) -> list[Repository]:
        """Lists the backup repositories."""
        return Repository._list(self._hub, kinds.REPOSITORY, "", labels)

    def create_repository(
        self,
        name: str,
        location: StrPath,
        *,
        password: str | None = None,
        password_file: StrPath | None = None,
        cluster: str | Named | None = None,
        options: BackendOptions | None = None,
        keep: Mapping[Literal["last", "hourly", "daily", "weekly", "monthly", "yearly"], int] | None = None,
        keep_within: str | None = None,
        exist_ok: bool = False,
        wait: bool = True,
        timeout: float = 600,
    ) -> Repository:
        """Opens a restic repository for backups, and initializes it if it is new.

        Args:
            name: Unique in the fleet.
            location: A directory, or a URI such as `s3://bucket/prefix`.
            password: Encrypts the backups. They are lost without it.
            password_file: Instead of `password`: a file, which is read as restic reads it.
            cluster: The cluster that accesses the repository. A directory needs one, unless the fleet has only one.
            options: As for `create_dataset`. A bucket without keys gets those that `sync` would use, or `profile`'s.
            keep: The snapshots to keep per dataset, such as `{"daily": 7}`. Default: all.
            keep_within: Also keep all snapshots within this time of the newest, such as `30d`.
            exist_ok: Return the repository if it exists with these settings.
            wait: Wait until the repository is open. If that fails, `NotReady` is raised and it is removed again.
            timeout: Seconds to wait.

        """
        backend, uri = Backend(f"{name}-repository-options", options, SYSTEM_NAMESPACE), location_uri(location)
        has_no_keys = wait and not backend.credentials
        uses_cloud_tools = uri.startswith(_CLOUDS) and (has_no_keys or "profile" in backend.plain)
        password, untrimmed = repository_password(password, password_file)
        file_text = {"password.untrimmed": untrimmed} if untrimmed else {}
        backend.credentials |= file_text
        spec = backend.fields() | compact(
            uri=uri,
            cluster=self._cluster(cluster) if cluster or uri.startswith("file://") else None,
            create=True,
            passwordSecretRef=backend.reference("repository-password"),
            retention={f"keep{period.title()}": count for period, count in (keep or {}).items()}
            | compact(keepWithin=keep_within),
        )
        backend.credentials["repository-password"] = password
        manifest = kinds.REPOSITORY.manifest("", name, spec)
        if uses_cloud_tools and "credentials" not in backend.plain:
            if exist_ok:
                with suppress(NotFound):
                    if (existing := self.get_repository(name)).spec["uri"] == uri.rstrip("/"):
                        return existing
            request = {"command": {"create": manifest}, "password": {"password": password} | file_text}
            answer = ask_about(self._hub, self.namespace, [], uri, options, timeout=timeout, repository=request)
            repository = Repository(self._hub, kinds.REPOSITORY, answer["created"])
            try:
                if wait:
                    repository._until_usable(timeout)
            except NotReady:
                repository.delete()
                raise
            return repository
        return Repository._create(
            self._hub, kinds.REPOSITORY, manifest, backend, exist_ok=exist_ok, wait=timeout if wait else None
        )

    def _cluster(self, given: str | Named | None) -> str:
        if given:
            return name_of(given)
        names = [cluster.name for cluster in Cluster._list(self._hub, kinds.CLUSTER, "")]
        if len(names) != 1:
            raise ValueError(f"the fleet has {len(names)} clusters: pass cluster=, such as one of {names[:10]}")
        return names[0]
