"""Kinds of objects and their API paths. Kinds that are not listed here are discovered from the hub."""

from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from ._util import Json, compact

FLUID = "data.fluid.io/v1alpha1"
FLUVIAL = "fluvial.io/v1alpha1"
QUERY = f"/apis/{FLUVIAL}/query"
SEARCH = f"/apis/{FLUVIAL}/search"
ATTENTION = f"/apis/{FLUVIAL}/attention"
HUBS = f"/apis/{FLUVIAL}/hubs"
TOKENS = f"/apis/{FLUVIAL}/tokens"


@dataclass(frozen=True)
class Kind:
    api_version: str
    name: str
    plural: str
    namespaced: bool = True

    def collection(self, namespace: str) -> str:
        """The path of the objects in a namespace, or in all for `*`."""
        scope = f"/namespaces/{_segment('namespace', namespace)}" if self.namespaced and namespace != "*" else ""
        return f"{api_path(self.api_version)}{scope}/{self.plural}"

    def path(self, namespace: str, name: str) -> str:
        return f"{self.collection(namespace)}/{_segment(self.name, name)}"

    def manifest(self, namespace: str, name: str | None, spec: Json | None = None, **metadata: Any) -> Json:
        metadata = compact(name=name, namespace=namespace if self.namespaced else None, **metadata)
        head: Json = {"apiVersion": self.api_version, "kind": self.name, "metadata": metadata}
        return head if spec is None else head | {"spec": spec}


def api_path(api_version: str) -> str:
    return f"/apis/{api_version}" if "/" in api_version else f"/api/{api_version}"


def locations(namespace: str) -> str:
    return f"{api_path(FLUVIAL)}/namespaces/{_segment('namespace', namespace)}/locations"


def _segment(what: str, name: str) -> str:
    if not isinstance(name, str):
        raise TypeError(f"a {what} is named by a string, not by {name!r}")
    if name in ("", ".", "..") or "/" in name:
        raise ValueError(f"{name!r} is not the name of a {what}: names look like 'my-data' and have no slash")
    return quote(name, safe=":")


SECRET = Kind("v1", "Secret", "secrets")
EVENT = Kind("v1", "Event", "events")
NAMESPACE = Kind("v1", "Namespace", "namespaces", namespaced=False)
USER = Kind(FLUVIAL, "User", "users", namespaced=False)
IDENTITY_GRANT = Kind(FLUVIAL, "IdentityGrant", "identitygrants", namespaced=False)
HOOK = Kind(FLUVIAL, "SourceHook", "sourcehooks")
ROLE = Kind("rbac.authorization.k8s.io/v1", "Role", "roles")
ROLE_BINDING = Kind("rbac.authorization.k8s.io/v1", "RoleBinding", "rolebindings")
CLUSTER = Kind(FLUVIAL, "Cluster", "clusters", namespaced=False)
STORAGE = Kind(FLUVIAL, "Storage", "storages", namespaced=False)
REPOSITORY = Kind(FLUVIAL, "BackupRepository", "backuprepositories", namespaced=False)
PLACEMENT = Kind(FLUVIAL, "Placement", "placements")
COPY_RULE = Kind(FLUVIAL, "CopyRule", "copyrules")
CACHE = Kind(FLUVIAL, "CacheLocation", "cachelocations")
MOUNT = Kind(FLUVIAL, "DatasetMount", "datasetmounts")
DATASET = Kind(FLUID, "Dataset", "datasets")
FLOW = Kind(FLUVIAL, "DataFlow", "dataflows")
LOAD = Kind(FLUID, "DataLoad", "dataloads")
MIGRATE = Kind(FLUID, "DataMigrate", "datamigrates")
PROCESS = Kind(FLUID, "DataProcess", "dataprocesses")
BACKUP = Kind(FLUID, "DataBackup", "databackups")
RESTORE = Kind(FLUVIAL, "DataRestore", "datarestores")

OPERATIONS = {kind.name: kind for kind in (FLOW, LOAD, MIGRATE, PROCESS, BACKUP, RESTORE)}
