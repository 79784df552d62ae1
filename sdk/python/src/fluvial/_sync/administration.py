# Generated from _async/administration.py by tools/unasync.py (`just fix`). Do not edit.
"""The client's methods for those who run a fleet: its health, members, users, grants and hubs."""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Literal

from .. import _kinds as kinds
from .._fs.session import expire_views
from .._program import Secret
from .._specs import Backend, BackendOptions, Choice, Named, Names, name_of, names_of, selector_text
from .._util import Json, StrPath, as_list, compact
from .resource import Resource
from .transport import Transport


class Administration:
    """The client's methods for administrators. Lifetimes and timeouts are in seconds."""

    _hub: Transport
    namespace: str

    def status(self, *, wait: bool = False, hubs: int | None = None, timeout: float = 120) -> Json:
        """The fleet's status: the first rows of `attention`, `hubs`, `clusters`, `running` and more. Runs the CLI.

        With `wait` or `hubs`, it first waits until every hub answers and has a vote, and there are at least `hubs`.
        """
        return dict(self._hub.command("status", wait=wait or bool(hubs), hubs=hubs, timeout=timeout, output="json"))

    def doctor(self, *, clusters: Names = (), bundle: StrPath | None = None) -> list[Json]:
        """Checks the whole fleet, or only the hubs and `clusters`. `bundle` writes a support archive. Runs the CLI.

        Returns the findings, each with `severity`, `subject`, `problem` and `advice`.
        """
        found = self._hub.command(
            "doctor", check=False, cluster=names_of(clusters), bundle=_file(bundle), output="json"
        )
        return list(found["findings"])

    def cutover_lost(
        self,
        *,
        cluster: str | Named | None = None,
        cloud: str | None = None,
        to: str | Named | None = None,
        namespace: str = "*",
        dry_run: bool = False,
        timeout: float = 86400,
    ) -> list[Json]:
        """For each dataset whose source was in a lost cluster or cloud, makes a copy the new source. Runs the CLI.

        Returns the plan: each `dataset` with the `storage` and `version` of its latest copy, or of its copy in `to`.
        """
        if (cluster is None) == (cloud is None):
            raise TypeError("give either cluster or cloud")
        flags = compact(cluster=cluster and name_of(cluster), cloud=cloud, to=to and name_of(to), timeout=timeout)
        flags |= compact(namespace=None if namespace == "*" else namespace, dry_run=dry_run)
        plan = self._hub.command("cutover", source_lost=True, yes=True, output="json", **flags)
        expire_views()
        return list(plan["items"])

    def create_token(
        self,
        cluster: str | None = None,
        *,
        hub: bool = False,
        reusable: bool = False,
        names: str | Iterable[str] = (),
        labels: Mapping[str, str] | None = None,
        max_clusters: int | None = None,
        approve: str | Iterable[str] = (),
        ttl: int | None = None,
    ) -> Json:
        """Returns a new join `token`, and the `command` that uses it. To revoke it, delete its JoinToken.

        Args:
            cluster: The cluster that may join.
            hub: Create a token for a hub instead.
            reusable: Create a token with which many clusters register themselves.
            names: Patterns of the names that these clusters may take, such as `edge-*`. Default: any.
            labels: The labels that these clusters get.
            max_clusters: How many clusters may register. Default: 100.
            approve: Patterns of the names that need no `Cluster.approve`.
            ttl: The token's lifetime. Default: 15 minutes, or a day if it is reusable.

        """
        policy = compact(
            names=as_list(names), labels=dict(labels or {}), maxClusters=max_clusters, approve=as_list(approve)
        )
        if bool(cluster) + hub + reusable != 1 or (policy and not reusable):
            raise TypeError("give one of cluster, hub=True and reusable=True; only the last takes limits and labels")
        body = compact(cluster=cluster, hub=hub or None, policy={"names": ["*"]} | policy if reusable else None)
        return self._hub.request("POST", kinds.TOKENS, body | compact(ttlSeconds=ttl))

    def create_user(
        self,
        name: str,
        file: StrPath,
        *,
        groups: str | Iterable[str] = (),
        token: bool = False,
        ttl: int | None = None,
        namespace: str | None = None,
    ) -> Path:
        """Creates a user without rights, and writes a kubeconfig as `issue_kubeconfig` does. Runs the CLI."""
        flags: Json = {"group": as_list(groups), "token": token, "ttl": ttl, "namespace": namespace}
        self._hub.command("user create", name, file=_file(file), **flags)
        return Path(file).expanduser()

    def issue_kubeconfig(
        self, user: str, file: StrPath, *, token: bool = False, ttl: int | None = None, namespace: str | None = None
    ) -> Path:
        """Writes a private kubeconfig with a new certificate or `token`, by default for 90 days. Runs the CLI.

        `namespace` is where the user works by default.
        """
        self._hub.command("user kubeconfig", user, file=_file(file), token=token, ttl=ttl, namespace=namespace)
        return Path(file).expanduser()

    def revoke_user(self, name: str) -> None:
        """Revokes all credentials that were issued to a user so far."""
        self._hub.send("DELETE", f"{kinds.USER.path('', name)}/credentials")

    def create_namespace(self, name: str, *, exist_ok: bool = False) -> Resource:
        """Creates a namespace. Use `allow` to grant it clusters, storages and folders."""
        return Resource._create(self._hub, kinds.NAMESPACE, kinds.NAMESPACE.manifest("", name), exist_ok=exist_ok)

    def allow(
        self,
        namespace: str | Named,
        *,
        clusters: Choice = (),
        storages: Choice = (),
        repositories: Choice = (),
        folders: str | Iterable[str] = (),
        host_network: Names = (),
        undo: bool = False,
        allow_loss: bool = False,
    ) -> None:
        """Grants a namespace more places, by name, by a dict of labels, or all with `*`. Runs the CLI.

        A folder is `CLUSTER:PATH`. A storage as `NAME:PATH` includes that path, beyond the namespace's own prefix.
        In the clusters of `host_network`, jobs share the machine's network. With `undo`, the places are taken back.
        A change that would remove the last copy of any data is refused, unless `allow_loss`.
        """
        places = {"cluster": clusters, "storage": storages, "repository": repositories}
        flags: Json = {
            key: selector_text(one) if isinstance(one, Mapping) else names_of(one) for key, one in places.items()
        }
        flags |= {"host_network": names_of(host_network), "undo": undo, "allow_loss": allow_loss}
        self._hub.command("namespace allow", name_of(namespace), folder=as_list(folders), **flags)

    def create_grant(
        self,
        name: str,
        *,
        clusters: Names,
        uris: str | Iterable[str] = (),
        namespaces: Names = (),
        write: bool = False,
        options: BackendOptions | None = None,
        programs: bool = False,
        storages: Names = (),
        exist_ok: bool = False,
    ) -> Resource:
        """Allows the option `credentials=agent` for some buckets.

        Args:
            name: Unique in the fleet.
            clusters: The clusters whose agents lend their identity; `*` for all.
            uris: Buckets or prefixes.
            namespaces: The namespaces that may use the identity; `*` for all.
            write: Also allow writing and deleting.
            options: The options that users must give too, such as `endpoint`.
            programs: Let the namespaces run jobs and engines there, although those may reach the whole identity.
            storages: Instead of `uris`: storages with `credentials=agent` that these clusters may open too.
            exist_ok: Return the grant if it exists with these settings.

        """
        if (backend := Backend("", options)).credentials:
            raise ValueError(f"a grant holds no keys: leave out the option {min(backend.credentials)!r}")
        for cluster in set(names := names_of(clusters)) - {"*"}:
            Resource._get(self._hub, kinds.CLUSTER, "", cluster)
        spec = compact(
            clusters=names,
            namespaces=names_of(namespaces),
            locations=[compact(uri=uri, options=backend.plain, write=write) for uri in as_list(uris)],
            storages=names_of(storages),
            programs=programs,
        )
        manifest = kinds.IDENTITY_GRANT.manifest("", name, spec)
        return Resource._create(self._hub, kinds.IDENTITY_GRANT, manifest, exist_ok=exist_ok)

    def create_hook(self, name: str, *, ca_file: StrPath | None = None, namespace: str | None = None) -> dict[str, str]:
        """Returns a new webhook's `url` for bucket notifications, `events` for CloudEvents, and `token`.

        `ca_file` gets the certificates that the sender must trust.
        """
        if ca_file:
            Path(ca_file).expanduser().write_bytes(self._hub.config.authority())
        backend = Backend(f"{name}-hook-token", {"token": secrets.token_urlsafe(32)})
        manifest = kinds.HOOK.manifest(
            namespace or self.namespace, name, {"tokenSecretRef": backend.reference("token")}
        )
        url = self._hub.config.server + (Resource._create(self._hub, kinds.HOOK, manifest, backend))._path
        return {"url": f"{url}/notifications", "events": f"{url}/events", **backend.credentials}

    def audit(self, *, since: str | int | None = None, user: str | None = None, limit: int = 1000) -> list[Json]:
        """The newest records of the audit log, oldest first. `since` is a period such as `7d`. Runs the CLI."""
        return list(self._hub.command("audit", since=since, user=user, limit=limit, output="json"))

    def audit_head(self) -> str:
        """The number and hash of the last audit record. Store them away from the hubs. Runs the CLI."""
        return str(self._hub.command("audit head")).strip()

    def verify_audit(self, head: str | None = None) -> None:
        """Verifies the audit log. Runs the CLI.

        Raises `CommandFailed` if a record was changed, or if `head`, an earlier result of `audit_head`, is not in the
        log.
        """
        self._hub.command("audit verify", head=head)

    def list_hubs(self) -> list[Json]:
        """The hubs, each with `name`, `address`, `role`, `version` and `lag`."""
        return list((self._hub.request("GET", kinds.HUBS, details=True))["items"])

    def hub_pin(self) -> str:
        """The pin of the fleet's CA, by which a cluster without a join token recognises the hubs."""
        return str((self._hub.request("GET", kinds.HUBS))["pin"])

    def hub_keys(self) -> Json:
        """The IDs of the hubs' shared keys, and the progress of their rotations."""
        return self._hub.request("GET", f"{kinds.HUBS}/keys")

    def rotate_key(
        self,
        key: Literal["authority", "secrets"],
        *,
        finish: bool = False,
        now: bool = False,
        undo: bool = False,
        timeout: float = 120,
    ) -> None:
        """Rotates the certificate authority, or the key that encrypts Secrets. Runs the CLI.

        `finish` retires the old authority once its certificates have expired, or `now`. `undo` returns to the old key.
        """
        self._hub.command("hub rotate", key, finish=finish, now=now, undo=undo, timeout=timeout)

    def remove_hub(self, name: str, *, timeout: float = 60) -> None:
        """Removes a hub permanently and revokes its certificates. Runs the CLI."""
        self._hub.command("hub remove", name, timeout=timeout)

    def save_snapshot(self, file: StrPath, *, password: str, keep: int | None = None) -> None:
        """Saves the hubs' state to an encrypted file. Runs the CLI.

        With `keep`, `file` is a directory, in which only the newest `keep` snapshots are kept.
        """
        self._hub.command("hub snapshot save", os.path.expanduser(file), password=Secret(password), keep=keep)


def _file(path: StrPath | None) -> str | None:
    return None if path is None else os.path.expanduser(path)
