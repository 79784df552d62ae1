# Generated from _async/resource.py by tools/unasync.py (`just fix`). Do not edit.
"""What all objects on the hub have in common."""

from __future__ import annotations

import re
import time
import uuid
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from .._kinds import EVENT, SECRET, Kind
from .._specs import Backend, Selector, contains, selector_text, with_keys_in_default
from .._util import Json, backoff, sleep
from ..errors import (
    AlreadyExists,
    ApiError,
    Conflict,
    NotFound,
    NotReady,
    Timeout,
    Unavailable,
)
from .transport import Transport

if TYPE_CHECKING:
    from typing import Self

# The label that names the owner of a Secret with credentials. The CLI uses the same label.
OPTIONS_OF = "fluvial.io/options-of"
_MOUNT_DENIED = re.compile(r"\bMount: .*\(os error (1|13)\)")


class Resource:
    """An object on the hub, as it was last read. Properties make no requests; `refresh` updates them.

    Attributes:
        manifest: The whole object, with the field names of its YAML.

    """

    _shown: tuple[str, ...] = ()

    def __init__(self, hub: Transport, kind: Kind, manifest: Json) -> None:
        self._hub, self._kind, self.manifest = hub, kind, manifest

    def __repr__(self) -> str:
        details = "".join(f" {name}={getattr(self, name)!r}" for name in self._shown)
        return f"<{self.kind} {f'{self.namespace}/{self.name}'.lstrip('/')}{details}>"

    @property
    def kind(self) -> str:
        """The object's kind, such as `Dataset`."""
        return self._kind.name

    @property
    def name(self) -> str:
        """The object's name, which is unique within its kind and namespace."""
        return str(self.manifest["metadata"]["name"])

    @property
    def namespace(self) -> str:
        """The object's namespace; empty for clusters, storages and repositories."""
        return str(self.manifest["metadata"].get("namespace", ""))

    @property
    def uid(self) -> str:
        """The unique ID that distinguishes this object from earlier and later objects of the same name."""
        return str(self.manifest["metadata"]["uid"])

    @property
    def labels(self) -> Mapping[str, str]:
        """The object's labels. Change them with `label`."""
        return self.manifest["metadata"].get("labels") or {}

    @property
    def spec(self) -> Mapping[str, Any]:
        """The desired state. Change it with `patch`."""
        return self.manifest.get("spec") or {}

    @property
    def status(self) -> Mapping[str, Any]:
        """The observed state."""
        return self.manifest.get("status") or {}

    def refresh(self) -> Self:
        """Reads the object again. Raises `NotFound` if it was deleted, even if another has taken its name."""
        return self._update(self._hub.request("GET", self._path))

    def patch(self, changes: Mapping[str, Any]) -> Self:
        """Applies a JSON merge patch, such as `{"spec": {"drain": True}}`. `None` removes a field."""
        metadata = {**changes.get("metadata", {}), "uid": self.uid}
        return self._update(self._hub.request("PATCH", self._path, {**changes, "metadata": metadata}))

    def label(self, labels: Mapping[str, str | None]) -> Self:
        """Sets labels. `None` removes one."""
        return self.patch({"metadata": {"labels": dict(labels)}})

    def events(self) -> list[Json]:
        """The object's recent events, each with `type`, `reason` and `message`."""
        about = f"involvedObject.name={self.name},involvedObject.uid={self.uid}"
        return (self._hub.collect(EVENT.collection(self.namespace or "*"), fieldSelector=about))[0]

    def plan_delete(self) -> str:
        """Says what `delete` would do, such as what would stop without an AccessGrant. Runs the CLI."""
        return str(self._command(f"delete {self._kind.plural}", dry_run=True))

    def delete(
        self, *, wait: bool = True, timeout: float = 600, remove_copies: bool = False, allow_loss: bool = False
    ) -> None:
        """Deletes the object, if it still exists. A dataset's sources stay.

        The copies of a dataset, storage, cluster or namespace stay too, unless `remove_copies`, which runs the CLI.
        If the last copy of a version would be lost, it raises `Conflict`, unless `allow_loss`.
        """
        with suppress(NotFound):
            if remove_copies:
                self._command(f"delete {self._kind.plural}", remove_copies=True, allow_loss=allow_loss, timeout=timeout)
            else:
                self.refresh()
                options = {"preconditions": {"uid": self.uid}}
                self._hub.request("DELETE", self._path, options, allowLoss=allow_loss or None)
            if wait:
                for _ in self._poll("deleted", timeout):
                    pass

    @property
    def _path(self) -> str:
        return self._kind.path(self.namespace, self.name)

    @property
    def _observed(self) -> bool:
        """Whether the status describes the current spec."""
        return bool(self.status.get("observedGeneration") == self.manifest["metadata"].get("generation"))

    @property
    def _as_owner(self) -> list[Json]:
        return [{"apiVersion": self._kind.api_version, "kind": self.kind, "name": self.name, "uid": self.uid}]

    def _is_left_by_predecessor_of(self, other: Resource) -> bool:
        """Whether this object's owner is a deleted object with the same kind and name as `other`.

        The hub takes some seconds to garbage-collect such objects.
        """
        owners = self.manifest["metadata"].get("ownerReferences", [])
        return any((one["kind"], one["name"]) == (other.kind, other.name) and one["uid"] != other.uid for one in owners)

    def _condition(self, name: str) -> Json:
        return next((found for found in self.status.get("conditions", []) if found["type"] == name), {})

    def _waiting_for(self) -> str:
        unmet = [found.get("message", "") for found in self.status.get("conditions", []) if found["status"] != "True"]
        return self.status.get("message") or "; ".join(dict.fromkeys(unmet))

    def _not_ready(self, message: str, reason: str = "") -> NotReady:
        return NotReady(f"{self.kind} {self.name!r} cannot be used: {message}", reason)

    def _require_mount_privileges(self) -> None:
        """Raises `NotReady` if the agent lacks the privileges to mount. It would otherwise retry forever, unnoticed."""
        if _MOUNT_DENIED.search(message := self._waiting_for()):
            raise self._not_ready(f"{message}; its agent must run as root to mount datasets", "MountDenied")

    def _update(self, manifest: Json) -> Self:
        if manifest["metadata"]["uid"] != self.uid:
            raise NotFound(f"{self.kind} {self.name!r} was deleted, and another has its name now", "NotFound", 404)
        self.manifest = manifest
        return self

    def _command(self, command: str, /, *names: str, **flags: Any) -> Any:
        """Runs a CLI command on this object. Raises `NotFound` if another object has taken its name."""
        self.refresh()
        return self._hub.command(command, self.name, *names, namespace=self.namespace or None, **flags)

    def _request_work(self, annotation: str, prefix: str = "") -> str:
        """Requests work from a controller by setting an annotation. Returns an ID, which the status repeats later."""
        request = f"{prefix}{uuid.uuid4()}"
        self.patch({"metadata": {"annotations": {f"fluvial.io/{annotation}": request}}})
        return request

    def _poll(self, goal: str, timeout: float) -> Iterator[None]:
        """Refreshes the object repeatedly and yields each time, until it raises `Timeout`.

        It tolerates outages of the hub, and needs only the right to `get` the object.
        """
        deadline = time.monotonic() + timeout
        for pause in backoff(0.02, 1.0):
            try:
                patience = min(self._hub.timeout, max(deadline - time.monotonic(), 5))
                self._update((self._hub.send("GET", self._path, timeout=patience, retry=False)).json())
            except Unavailable as error:
                why = str(error)
            else:
                yield
                why = self._waiting_for()
            if (left := deadline - time.monotonic()) <= 0:
                raise Timeout(f"{self.kind} {self.name!r} is not {goal} after {timeout:g} s: {why or 'in progress'}")
            sleep(min(pause, left))

    @classmethod
    def _get(cls, hub: Transport, kind: Kind, namespace: str, name: str) -> Self:
        return cls(hub, kind, hub.request("GET", kind.path(namespace, name), visible=True))

    @classmethod
    def _list(cls, hub: Transport, kind: Kind, namespace: str, labels: Selector | None = None) -> list[Self]:
        items, _ = hub.collect(kind.collection(namespace), labelSelector=selector_text(labels), visible=True)
        return [cls(hub, kind, item) for item in items]

    @classmethod
    def _create(
        cls,
        hub: Transport,
        kind: Kind,
        manifest: Json,
        backend: Backend | None = None,
        *,
        exist_ok: bool = False,
        wait: float | None = None,
    ) -> Self:
        """Creates an object and, with `wait`, waits that many seconds until it is usable.

        A new object that turns out to be unusable is deleted again, so that the corrected call can be repeated.
        """
        namespace, name = manifest["metadata"].get("namespace", "default"), manifest["metadata"].get("name")
        try:
            resource, is_new = cls._post(hub, kind, namespace, manifest, backend), True
        except AlreadyExists as error:
            if not exist_ok:
                raise
            resource, is_new = cls._get(hub, kind, namespace, name), False
            if not contains(with_keys_in_default(resource.spec), with_keys_in_default(manifest.get("spec", {}))):
                message = f"{error} with other settings: delete it, or change it with patch()"
                raise AlreadyExists(message, error.reason, error.code) from None
        try:
            if wait is not None:
                resource._until_usable(wait)
        except NotReady:
            if is_new:
                with suppress(ApiError):
                    resource.delete()
            raise
        return resource

    def _until_usable(self, timeout: float) -> None:
        """Waits until the object is usable; subclasses override this. Raises `NotReady` if waiting will not help."""

    @classmethod
    def _post(cls, hub: Transport, kind: Kind, namespace: str, manifest: Json, backend: Backend | None) -> Self:
        """Stores an object, and its credentials in a Secret that is deleted with it."""
        collection = kind.collection(namespace)
        # Make the hub refuse a Storage with a misspelt cluster. The Storage would otherwise wait for that cluster.
        strict = True if kind.name == "Storage" else None
        if not backend or not backend.credentials:
            return cls(hub, kind, hub.request("POST", collection, manifest, requireReferences=strict))
        hub.request("POST", collection, manifest, dryRun="All", requireReferences=strict)
        namespace = backend.namespace or namespace
        owner = f"{kind.name.lower().removeprefix('backup')}.{manifest['metadata']['name']}"[:63].rstrip(".-")
        with suppress(NotFound):
            leftover = Resource._get(hub, SECRET, namespace, backend.secret)
            if leftover.labels.get(OPTIONS_OF) != owner:
                raise Conflict(f"Secret {backend.secret!r} is in the way: delete or rename it", "Conflict", 409)
            leftover.delete()
        body = SECRET.manifest(namespace, backend.secret, labels={OPTIONS_OF: owner})
        secret = Resource._create(hub, SECRET, body | {"stringData": backend.credentials})
        try:
            resource = cls(hub, kind, hub.request("POST", collection, manifest))
        except ApiError as error:
            # Keep the Secret after these two errors, because an object that needs it may exist.
            if not isinstance(error, Unavailable | AlreadyExists):
                secret.delete()
            raise
        secret.patch({"metadata": {"ownerReferences": resource._as_owner}})
        return resource
