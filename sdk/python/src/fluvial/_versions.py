"""A dataset's versions, and the jobs between them."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, date, datetime

from ._util import Json


@dataclass(frozen=True)
class Version:
    """One version of a dataset: its files as they were at one time.

    Attributes:
        number: Counts from 1, and never changes.
        time: When the version was first seen.
        files: The number of files.
        size: Their size in bytes.
        cause: What led to the version, such as `scan`, `write` or `job`.
        tags: The version's tags.
        current: Whether it is the dataset's current version.
        readable: Whether its files are still stored.
        kept_in: The storages that keep its files.
        root: Its root hash.
        restore_point: Whether the copies of a rule keep it.
        kept_until: When the restore point expires. It is set once the copies have a newer version.

    """

    number: int
    time: datetime
    files: int
    size: int
    cause: str
    tags: list[str]
    current: bool
    readable: bool
    kept_in: list[str]
    root: str = field(repr=False)
    restore_point: bool = False
    kept_until: datetime | None = None

    @classmethod
    def _parse(cls, item: Json) -> Version:
        return cls(
            number=item["number"],
            time=datetime.fromisoformat(item["time"]),
            files=item["files"],
            size=item["bytes"],
            cause=item["cause"],
            tags=item.get("tags", []),
            current=item.get("current", False),
            readable=item.get("readable", False),
            kept_in=item.get("keptIn", []),
            root=item["root"],
            restore_point="restorePoint" in item,
            kept_until=datetime.fromisoformat(item["keptUntil"]) if "keptUntil" in item else None,
        )


@dataclass(frozen=True)
class Job:
    """A process that has ended. Its versions are `NAME@NUMBER`, or `NAMESPACE/NAME@NUMBER` in another namespace.

    Attributes:
        name: The name of the process, or of the job that a client reported.
        creator: The user who started or reported it.
        time: When it ended.
        inputs: The versions that it read. `NAME@?` is one that a reported run has written, and no scan has found yet.
        outputs: The versions that it wrote.
        failed: Whether it failed, after it had written.
        reported: Whether a client reported it. Otherwise Fluvial ran it.
        other_inputs: What it read that is not a dataset, such as a table in a database.
        inherited_by: Later versions that still have files which it wrote.
        deleted_inputs: Those `inputs` whose dataset was deleted. A dataset that has the name now is another one.
        runs: How many runs of a reported job wrote the outputs. The inputs are those of all of them.
        omitted_inputs: About how many inputs a limit has cut.

    """

    name: str
    creator: str
    time: datetime
    inputs: list[str]
    outputs: list[str]
    failed: bool = False
    reported: bool = False
    other_inputs: list[str] = field(default_factory=list)
    inherited_by: list[str] = field(default_factory=list)
    deleted_inputs: list[str] = field(default_factory=list)
    runs: int = 1
    omitted_inputs: int = 0

    @classmethod
    def _parse(cls, item: Json) -> Job:
        inputs = item.get("inputs", [])
        return cls(
            name=item["name"],
            creator=item.get("creator", ""),
            time=datetime.fromisoformat(item["time"]),
            inputs=[_version_name(one) for one in inputs],
            outputs=[_version_name(one) for one in item.get("outputs", [])],
            failed=item.get("failed", False),
            reported=item.get("reported", False),
            other_inputs=item.get("otherInputs", []),
            inherited_by=[_version_name(one) for one in item.get("inheritedBy", [])],
            deleted_inputs=[_version_name(one) for one in inputs if one.get("deleted")],
            runs=item.get("runs", 1),
            omitted_inputs=item.get("omittedInputs", 0),
        )


def _version_name(item: Json) -> str:
    return f"{item.get('namespace') or ''}/{item['dataset']}@{item.get('version', '?')}".lstrip("/")


@dataclass(frozen=True)
class Lineage:
    """The jobs that led to a version, and those that used it. If it is incomplete, `warnings` says why."""

    upstream: list[Job]
    downstream: list[Job]
    warnings: list[str] = field(default_factory=list)


type Ref = int | str | Version | datetime | date


def reference(ref: Ref) -> str:
    """The text that names a version after the `@` of `NAME@REF`. A time without a zone is in UTC, as in a query."""
    if isinstance(ref, bool) or not isinstance(ref, Ref.__value__):
        raise TypeError(f"a version is named by its number, a tag, its root hash or a time, not by {ref!r}")
    if isinstance(ref, datetime):
        in_utc = ref if ref.utcoffset() is None else ref.astimezone(UTC)
        return f"{in_utc.replace(tzinfo=None).isoformat()}Z"
    if not (text := str(ref.number if isinstance(ref, Version) else ref)) or "/" in text or "@" in text:
        raise ValueError(f"{text!r} is not a version: give its number, a tag, its root hash or a time")
    return text


def split_reference(text: str) -> tuple[str, str | None]:
    """The parts of `NAME` or `NAME@REF`."""
    name, at, ref = text.partition("@")
    return name, reference(ref) if at else None
