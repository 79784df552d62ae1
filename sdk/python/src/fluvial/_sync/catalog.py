# Generated from _async/catalog.py by tools/unasync.py (`just fix`). Do not edit.
"""The client's methods that ask the catalog."""

from __future__ import annotations

from typing import Literal

from .. import _kinds as kinds
from .._query import Parameter, QueryResult, bind
from .._specs import (
    Named,
    name_of,
)
from .._util import Json
from ..errors import FluvialError
from .transport import Transport


class Catalog:
    """The client's methods for queries, searches and exports."""

    _hub: Transport
    namespace: str

    def query(self, sql: str, *parameters: Parameter, stale: bool = False) -> QueryResult:
        """Runs one `SELECT` over the catalog, which describes the fleet and not the files' contents.

        Args:
            sql: The statement. `tables` lists the tables.
            parameters: A value for each `?`. A `datetime` without a zone is in UTC.
            stale: Accept an answer that may lag, which also works without a quorum.

        """
        body = {"sql": bind(sql, parameters), "format": "table", "consistency": "stale" if stale else "linearizable"}
        return QueryResult(self._hub.request("POST", kinds.QUERY, body, compare="true"))

    def tables(self) -> dict[str, dict[str, str]]:
        """The catalog's tables, with the type of each column."""
        tables = (self._hub.request("GET", f"{kinds.QUERY}/schema"))["tables"]
        return {table["name"]: {column["name"]: column["type"] for column in table["columns"]} for table in tables}

    def search(
        self,
        text: str,
        *,
        only: Literal["datasets", "files"] | None = None,
        all_versions: bool = False,
        namespace: str = "*",
        limit: int = 50,
    ) -> dict[str, list[Json]]:
        """Finds `datasets` and `files`, up to `limit` of each, by words or by a file's digest. Runs the CLI.

        The order and case of the words do not matter.
        """
        flags: Json = {"namespace": None if namespace == "*" else namespace, **({only: True} if only else {})}
        return dict(self._hub.command("search", text, all_versions=all_versions, limit=limit, output="json", **flags))

    def export_catalog(self, to: str | Named, *, name: str | None = None, all_versions: bool = False) -> Json:
        """Writes every table as Parquet to `_catalog/NAME` in a storage. Returns its `uri` and `tables`."""
        path = f"{kinds.STORAGE.path('', name_of(to))}/export"
        answer = self._hub.request("POST", path, {"name": name, "allVersions": all_versions})
        if "tables" not in answer:
            raise FluvialError(answer["message"], answer.get("reason", ""))
        return answer
