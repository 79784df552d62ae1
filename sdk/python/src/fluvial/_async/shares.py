"""Read access to one dataset: the Role and RoleBinding that `fluvial dataset share` keeps."""

from __future__ import annotations

from collections.abc import Iterable

from .. import _kinds as kinds
from .._util import Json, as_list
from ..errors import NotFound
from .resource import AsyncResource

RBAC = "rbac.authorization.k8s.io"


def subjects(users: Iterable[str], groups: str | Iterable[str]) -> list[Json]:
    named = {"User": users, "Group": as_list(groups)}
    return [{"apiGroup": RBAC, "kind": kind, "name": name} for kind, names in named.items() for name in names]


async def change_shares(dataset: AsyncResource, added: list[Json], removed: list[Json]) -> list[str]:
    """Adds and removes subjects of a dataset's share. Returns the names of all its subjects afterwards."""
    name = f"fluvial:share:{dataset.name}"
    binding = await _find(dataset, kinds.ROLE_BINDING, name)
    before = binding.manifest.get("subjects", []) if binding and not binding._is_left_by_predecessor_of(dataset) else []
    if unknown := [one["name"] for one in removed if one not in before]:
        raise ValueError(f"Dataset {dataset.name!r} is not shared with {', '.join(unknown)}")
    after = [one for one in before if one not in added + removed] + added
    if added or removed:
        read = {"apiGroups": ["data.fluid.io"], "resources": ["datasets", "datasets/tree", "datasets/file"]}
        mount = {"apiGroups": ["fluvial.io"], "resources": ["datasetmounts"]}
        rules = [
            read | {"verbs": ["get"], "resourceNames": [dataset.name]},
            mount | {"verbs": ["create", "get", "delete"], "resourceNames": [f"dataset:{dataset.name}"]},
        ]
        await _save(dataset, kinds.ROLE, name, await _find(dataset, kinds.ROLE, name), {"rules": rules})
        role = {"apiGroup": RBAC, "kind": "Role", "name": name}
        await _save(dataset, kinds.ROLE_BINDING, name, binding, {"roleRef": role, "subjects": after})
    return [one["name"] for one in after]


async def _find(dataset: AsyncResource, kind: kinds.Kind, name: str) -> AsyncResource | None:
    try:
        return await AsyncResource._get(dataset._hub, kind, dataset.namespace, name)
    except NotFound:
        return None


async def _save(dataset: AsyncResource, kind: kinds.Kind, name: str, old: AsyncResource | None, fields: Json) -> None:
    """Creates or replaces the Role or RoleBinding. Raises `Conflict` if it has changed since `old` was read."""
    manifest = (old.manifest if old else kind.manifest(dataset.namespace, name)) | fields
    manifest["metadata"]["ownerReferences"] = dataset._as_owner
    method, path = ("PUT", old._path) if old else ("POST", kind.collection(dataset.namespace))
    await dataset._hub.request(method, path, manifest)
