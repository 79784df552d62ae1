"""What the hub claims, read with SQL."""

import json
import re
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from .fleet import Fleet
from .stores import Files, contents


@dataclass(frozen=True)
class Copy:
    """A version in a Storage: a `home`, a `mirror`, or an earlier version that one of them has `kept`."""

    dataset: str
    storage: str
    uri: str
    kind: str
    state: str
    tags: tuple[str, ...]


@dataclass(frozen=True)
class Catalog:
    datasets: frozenset[str] = frozenset()
    storages: frozenset[str] = frozenset()
    copies: tuple[Copy, ...] = ()
    # The names and datasets of the operations that have not ended.
    running: tuple[tuple[str, str], ...] = ()
    # The datasets that an operation of a rule or a drain is working on.
    tended: frozenset[str] = frozenset()
    # The names of followers, and when each last found its mirror up to date.
    synced: tuple[tuple[str, float], ...] = ()
    # The datasets and numbers of all versions.
    versions: tuple[tuple[str, int], ...] = ()


_TABLES = {
    "datasets": "json_array(name)) from datasets",
    "storages": "json_array(name)) from storages",
    "copies": """json_array(c.dataset, c.storage, c.uri, c.kind, c.state, json(coalesce(v.tags, '[]'))))
        from copies c left join versions v on v.dataset = c.dataset and v.version = c.version
        where c.kind in ('home', 'mirror', 'kept')""",
    "running": "json_array(name, dataset)) from operations where finished_at is null",
    "tended": """json_array(dataset)) from operations
        where finished_at is null and instr(annotations, '"fluvial.io/copy-rule"')""",
    "synced": "json_array(name, synced_at)) from syncs where synced_at is not null",
    "versions": "json_array(dataset, version)) from versions",
}
# One statement, so that all of it is of one moment.
_SQL = "select " + ", ".join(f"(select json_group_array({rest}) as {name}" for name, rest in _TABLES.items())


def read_catalog(fleet: Fleet) -> Catalog:
    rows: dict[str, list[Any]] = {name: json.loads(text) for name, text in fleet.query(_SQL)[0].items()}
    return Catalog(
        datasets=frozenset(name for (name,) in rows["datasets"]),
        storages=frozenset(name for (name,) in rows["storages"]),
        copies=tuple(Copy(a, b, c, d, e, tuple(tags)) for a, b, c, d, e, tags in rows["copies"]),
        running=tuple((name, dataset) for name, dataset in rows["running"]),
        tended=frozenset(name for (name,) in rows["tended"]),
        synced=tuple((name, datetime.fromisoformat(f"{at[:19]}+00:00").timestamp()) for name, at in rows["synced"]),
        versions=tuple((dataset, number) for dataset, number in rows["versions"]),
    )


def is_test_file(path: str) -> bool:
    return re.fullmatch(r"(.*/)?f\d+", path) is not None


def read_version(fleet: Fleet, dataset: str, tag: str | int | None = None) -> Files:
    """The test's files in a tagged or numbered version, or in the current one."""
    version = f" and version = '{tag}'" if tag else ""
    rows = fleet.query(f"select path, size from files where dataset = '{dataset}'{version}")
    return {row["path"]: contents(row["size"]) for row in rows if is_test_file(row["path"])}
