"""Turns arguments into parts of manifests."""

import math
import os
import re
from collections.abc import Iterable, Mapping
from typing import Any, Protocol

from ._util import Json, StrPath, compact

type BackendOptions = Mapping[str, str | int | bool]
type Selector = str | Mapping[str, str]

# The options that count as credentials. This is wider than the hub's list on purpose: any option may be kept in a
# Secret.
_SECRET = re.compile(r"key|secret|token|password|credential|delegation|connection_string|^access$", re.IGNORECASE)
# The namespace for the keys of Storages and repositories. No team has a role in it.
SYSTEM_NAMESPACE = "fluvial-system"
_URI = re.compile(r"[a-zA-Z][a-zA-Z0-9+.-]*://")
# The schemes and aliases of the program's backends. tests/test_schemes.py compares them with its table.
_SCHEMES = "s3|s3a|minio|gs|gcs|azblob|az|abfs|abfss|oss|cos|obs|sftp|http|https|webhdfs|hf|pvc"
# URIs that lack a slash or the colon. Without this check, they would be taken for local folders.
_MISTYPED = re.compile(rf"({_SCHEMES})(?::/?|//)(.*)", re.IGNORECASE)


class Named(Protocol):
    @property
    def name(self) -> str: ...


# Names, or objects from the client.
type Names = str | Named | Iterable[str | Named]
# Names, objects from the client, directories or URIs.
type Places = StrPath | Named | Iterable[StrPath | Named]
# Names or objects, or labels to match.
type Choice = Names | Mapping[str, str]


def name_of(value: str | Named) -> str:
    """The name of an object from the client; a string is returned unchanged."""
    if isinstance(value, str):
        return value
    if isinstance(value, os.PathLike) or not hasattr(value, "name"):
        raise TypeError(f"expected a name or an object from the client, not {value!r}")
    return value.name


def names_of(given: Names) -> list[str]:
    many = given if isinstance(given, Iterable) and not isinstance(given, str) else [given]
    return [name_of(one) for one in many]


def choice(given: Choice) -> Json:
    if isinstance(given, Mapping):
        return {"selector": {"matchLabels": dict(given)}}
    return {"names": names_of(given)}


def dataset_reference(value: Any) -> str:
    """`NAME`, or `NAME@REF` for a dataset that `Dataset.at` has pinned to a version."""
    pinned = getattr(value, "pinned", None)
    return f"{name_of(value)}@{pinned.number}" if pinned else name_of(value)


def is_uri(value: object) -> bool:
    return isinstance(value, str) and _URI.match(value) is not None


def location_uri(location: StrPath) -> str:
    """Returns a URI unchanged, and converts a path to a `file://` URI."""
    text = os.fspath(location)
    if not text:
        raise ValueError("the location is empty: give a directory or a URI such as s3://bucket/prefix")
    if is_uri(text):
        return text
    if (mistyped := _MISTYPED.fullmatch(text)) and not os.path.exists(text):
        # Do not repeat the rest if it has a login or a query, which may be a secret.
        rest = "…" if re.search(r"[@?]", mistyped[2]) else mistyped[2]
        raise ValueError(f"this location is not a URI: did you mean {mistyped[1].lower()}://{rest}?")
    return f"file://{os.path.abspath(os.path.expanduser(text))}"


def is_location(value: object) -> bool:
    """Whether an argument is a directory or a URI, and not a name. The command line decides in the same way."""
    name = value.partition("@")[0] if isinstance(value, str) else ""
    return isinstance(value, os.PathLike) or name in (".", "..") or any(mark in name for mark in "/:")


def as_arguments(given: Places) -> list[str]:
    """Converts names, objects and locations to arguments for the CLI."""
    many = given if isinstance(given, Iterable) and not isinstance(given, str) else [given]
    return [
        _as_written(one) if isinstance(one, str | os.PathLike) and is_location(one) else dataset_reference(one)
        for one in many
    ]


def _as_written(location: StrPath) -> str:
    """The URI of a location with its final slash, which makes a target a directory even if it is named like a file."""
    uri = location_uri(location)
    return f"{uri}/" if os.fspath(location).endswith("/") and not uri.endswith("/") else uri


class Backend:
    """The options of a storage backend, with the credentials set apart for a Secret."""

    def __init__(self, secret: str, options: BackendOptions | None, secret_namespace: str | None = None) -> None:
        self.secret, self.namespace = secret, secret_namespace
        self.plain: dict[str, str] = {}
        self.credentials: dict[str, str] = {}
        for key, value in (options or {}).items():
            if not isinstance(value, str | int):
                raise TypeError(f"the option {key!r} must be a string, not {type(value).__name__}")
            text = str(value).lower() if isinstance(value, bool) else str(value)
            # `credentials=agent` stays in the spec, because the hub must see it to check who may use the agent's
            # identity.
            is_secret = _SECRET.search(key) and (key, text) != ("credentials", "agent")
            (self.credentials if is_secret else self.plain)[key] = text

    def reference(self, key: str) -> Json:
        return compact(name=self.secret, key=key, namespace=self.namespace)

    def fields(self) -> Json:
        secret = [{"name": key, "valueFrom": {"secretKeyRef": self.reference(key)}} for key in sorted(self.credentials)]
        return compact(options=self.plain, encryptOptions=secret)


def mounts(source: StrPath | Mapping[str, StrPath] | None, backend: Backend) -> list[Json]:
    """The `mounts` of a dataset's spec. The options go to the remote sources, or to all sources if all are local."""
    if source is None:
        return []
    if not isinstance(source, str | os.PathLike | Mapping):
        raise TypeError(f"a source is a directory, a URI, or a dict of them by path in the dataset, not {source!r}")
    sources = source if isinstance(source, Mapping) else {"/": source}
    uris = {path.strip("/"): location_uri(location) for path, location in sources.items()}
    configured = [path for path, uri in uris.items() if not uri.startswith("file://")] or list(uris)
    return [
        {"mountPoint": uri, "path": f"/{path}", **(backend.fields() if path in configured else {})}
        for path, uri in uris.items()
    ]


def bytes_per_second(limit: int | str | None) -> int | None:
    """Reads a bandwidth: a number of bytes, or a text as `--bwlimit` takes it. `None` means no limit."""
    if not isinstance(limit, str):
        return limit or None
    if limit == "off":
        return None
    if not (found := re.fullmatch(r"(\d*\.?\d+) ?(b|[kmg]i?b?)?(/s)?", limit.lower())):
        raise ValueError(f"bwlimit is a number of bytes per second or a text such as '1.5M', not {limit!r}")
    return math.ceil(float(found[1]) * (1 << 10 * "bkmg".index((found[2] or "k")[0]))) or None


def selector_text(selector: Selector | None) -> str | None:
    if selector is None or isinstance(selector, str):
        return selector
    return ",".join(f"{key}={value}" for key, value in selector.items())


def selects(choice: Json, name: str, labels: Mapping[str, str]) -> bool:
    """Whether a Placement's choice of datasets includes the dataset with this name and these labels."""
    if name in choice.get("names", []):
        return True
    if (selector := choice.get("selector")) is None:
        return False

    def holds(rule: Json) -> bool:
        exists, among = rule["key"] in labels, labels.get(rule["key"]) in rule.get("values", [])
        return {"In": among, "NotIn": not among, "Exists": exists, "DoesNotExist": not exists}[rule["operator"]]

    equal = all(labels.get(key) == value for key, value in selector.get("matchLabels", {}).items())
    return equal and all(map(holds, selector.get("matchExpressions", [])))


def with_keys_in_default(value: Any) -> Any:
    """Rewrites a manifest or spec to refer to Secrets in `default`, as objects from earlier releases do."""
    if isinstance(value, list):
        return [with_keys_in_default(item) for item in value]
    if isinstance(value, dict):
        if "key" in value and value.get("namespace") == SYSTEM_NAMESPACE:
            return value | {"namespace": "default"}
        return {key: with_keys_in_default(item) for key, item in value.items()}
    return value


def contains(actual: Any, wanted: Any) -> bool:
    """Whether a stored spec has everything that was asked for. The hub adds defaults and omits empty values."""
    if isinstance(wanted, dict):
        return all(contains((actual or {}).get(key), value) for key, value in wanted.items())
    if isinstance(wanted, list):
        return len(actual or []) == len(wanted) and all(map(contains, actual or [], wanted))
    return bool(actual == wanted) or (actual is None and not wanted)
