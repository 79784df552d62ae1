"""What the catalog knows about a dataset and the contents of its files."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

from ._util import Json


@dataclass(frozen=True)
class Column:
    """A column of a table, or a tensor of a model.

    Attributes:
        name: Its name.
        type: Its type, such as `int64`.
        partition: If the table is partitioned by the column, its lowest and its highest value, where paths show them.

    """

    name: str
    type: str
    partition: tuple[str | None, str | None] | None = None

    @classmethod
    def _parse(cls, item: Json) -> Column:
        values = item.get("partition")
        return cls(item["name"], item["type"], None if values is None else (values.get("first"), values.get("last")))


@dataclass(frozen=True)
class Table:
    """Files with the same columns in one tree. A number is `None` if the files do not tell it.

    Attributes:
        path: Its file, its directory, or a pattern such as `data/train-*.csv`.
        format: Such as `parquet`, `csv` or `delta`.
        files: The number of files.
        size: Their size in bytes.
        rows: The number of rows.
        rows_estimated: Whether `rows` was extrapolated from a sample.
        partitions: The number of partitions, if the table has partition columns.
        columns: The columns, in their order.
        note: What a reader should know about the count or the columns.
        load_path: A path that one call loads: the table's directory if that holds nothing else, or its first file.
        columns_uncertain: Whether columns may be missing or misnamed. `note` says why.
        unread_files: How many of the files were not read, and are assumed to be like the others.

    """

    path: str
    format: str
    files: int | None
    size: int | None
    rows: int | None
    rows_estimated: bool
    partitions: int | None
    columns: list[Column]
    note: str
    load_path: str
    columns_uncertain: bool = False
    unread_files: int = 0

    @classmethod
    def _parse(cls, item: Json) -> Table:
        return cls(
            path=item["path"],
            format=item["format"],
            files=item.get("files"),
            size=item.get("bytes"),
            rows=item.get("rows"),
            rows_estimated=item.get("rowsEstimated", False),
            partitions=item.get("partitions"),
            columns=[Column._parse(column) for column in item.get("columns", [])],
            note=item.get("note", ""),
            load_path=item.get("loadPath", ""),
            columns_uncertain=item.get("columnsUncertain", False),
            unread_files=item.get("unreadFiles", 0),
        )


@dataclass(frozen=True)
class Readme:
    """A dataset's README. If it is `truncated`, the file at `path` is longer than `text`."""

    path: str
    text: str = field(repr=False)
    truncated: bool


@dataclass(frozen=True)
class Reader:
    """A user or a group that may read a dataset's files."""

    kind: Literal["User", "Group"]
    name: str


@dataclass(frozen=True)
class About:
    """A dataset's front page.

    Attributes:
        owner: Who answers for the dataset.
        description: What it holds.
        version: The number of the version; `None` until the sources are scanned.
        changed: When the files last changed.
        readers: Who may read the files; `None` if the caller may not know.
        python: A line of code that loads the dataset.
        contents_state: The attributes from `tables` on are complete only if this is `Described`.
        contents_message: Why they are not.
        contents_version: The number of the version that they describe.
        tables: The tables, ordered by path.
        omitted_tables: The number of further tables, for which the description had no room.
        readme: The README, if there is one.
        skipped: The reason, by path, for the first of the omitted tables and of the files that could not be read.
        skipped_files: The number of files that could not be read.

    """

    owner: str
    description: str
    version: int | None
    changed: datetime | None
    readers: list[Reader] | None
    python: str
    contents_state: Literal["Described", "Pending", "Off", "Forbidden", "Unavailable"]
    contents_message: str
    contents_version: int | None
    tables: list[Table]
    omitted_tables: int
    readme: Readme | None
    skipped: dict[str, str]
    skipped_files: int

    @property
    def lacks_columns(self) -> bool:
        """Whether the version's files may have a column that `tables` lacks."""
        return (
            self.contents_state != "Described"
            or self.omitted_tables + self.skipped_files > 0
            or any(table.columns_uncertain or table.unread_files > 0 for table in self.tables)
        )

    @classmethod
    def _parse(cls, answer: Json) -> About:
        contents = answer.get("contents") or {}
        readers = answer.get("readers")
        readme = contents.get("readme")
        return cls(
            owner=answer.get("owner") or "",
            description=answer.get("description") or "",
            version=answer.get("version") or None,
            changed=datetime.fromisoformat(answer["changedTime"]) if answer.get("changedTime") else None,
            readers=None if readers is None else [Reader(one["kind"], one["name"]) for one in readers],
            python=answer.get("python") or "",
            contents_state=answer["contentsState"],
            contents_message=answer.get("contentsMessage") or "",
            contents_version=answer.get("contentsVersion") or None,
            tables=[Table._parse(table) for table in contents.get("tables", [])],
            omitted_tables=contents.get("omittedTables", 0),
            readme=Readme(readme["path"], readme["text"], readme.get("truncated", False)) if readme else None,
            skipped={one["path"]: one["reason"] for one in contents.get("skipped", [])},
            skipped_files=contents.get("skippedFiles", 0),
        )


@dataclass(frozen=True)
class ColumnChange:
    """A column that differs between two versions. An added one has no `old_type`, and a removed one has no `type`.

    `table` is the path of the table, or of the file if only one has changed in this way. `files` counts the files with
    this change, and `example` names one of them. A Delta or Iceberg table has neither.
    """

    table: str
    column: str
    type: str | None
    old_type: str | None
    files: int = field(default=0, compare=False)
    example: str = field(default="", compare=False)

    @classmethod
    def _parse(cls, item: Json) -> ColumnChange:
        return cls(item["table"], item["column"], item.get("type"), item.get("oldType"), item["files"], item["example"])
