"""The client's methods for the catalog."""

from __future__ import annotations

import warnings
from contextlib import AbstractAsyncContextManager
from typing import Literal

from .. import _kinds as kinds
from .._query import Parameter, QueryResult, bind
from .._specs import (
    Named,
    name_of,
)
from .._util import Json, callers_level
from ..errors import FluvialError, FluvialWarning
from .recording import AsyncRecording, recording
from .transport import AsyncTransport


class AsyncCatalog:
    """The client's methods for queries, searches, lineage and exports."""

    _hub: AsyncTransport
    namespace: str

    async def query(self, sql: str, *parameters: Parameter, stale: bool = False) -> QueryResult:
        """Runs one `SELECT` over the catalog, which describes the fleet and not the files' contents.

        A `FluvialWarning` names the datasets about which the answer may be incomplete.

        Args:
            sql: The statement. `tables` lists the tables.
            parameters: A value for each `?`. A `datetime` without a zone is in UTC.
            stale: Accept an answer that may lag, which also works without a quorum.

        """
        body = {"sql": bind(sql, parameters), "format": "table", "consistency": "stale" if stale else "linearizable"}
        return QueryResult(await self._hub.request("POST", kinds.QUERY, body))

    async def tables(self) -> dict[str, dict[str, str]]:
        """The catalog's tables, with the type of each column."""
        tables = (await self._hub.request("GET", f"{kinds.QUERY}/schema"))["tables"]
        return {table["name"]: {column["name"]: column["type"] for column in table["columns"]} for table in tables}

    async def search(
        self,
        text: str,
        *,
        only: Literal["datasets", "files"] | None = None,
        all_versions: bool = False,
        namespace: str = "*",
        limit: int = 50,
    ) -> dict[str, list[Json]]:
        """Finds `datasets` and `files`, up to `limit` of each and the best first, by words or by a file's digest.

        The order, case and accents of the words do not matter. A dataset's `matches` say where it has them: each has
        the `text` and its `field`, such as `name`, `description`, `column` or `readme`.
        """
        if only not in (None, "datasets", "files"):
            raise ValueError(f"only is 'datasets' or 'files', not {only!r}")
        scope = {
            "namespace": None if namespace == "*" else namespace,
            "only": only,
            "allVersions": all_versions or None,
        }
        answer = await self._hub.request("GET", kinds.SEARCH, text=text, limit=limit, **scope)
        for warning in answer.get("warnings", []):
            warnings.warn(warning, FluvialWarning, stacklevel=callers_level())
        return {"datasets": answer.get("datasets", []), "files": answer.get("files", [])}

    async def attention(self, *, namespace: str = "*", limit: int = 10) -> list[Json]:
        """What needs attention, as `fluvial status` and the web page list it: causes first, `limit` of each `check`.

        An item has the object's `kind`, `namespace` and `name`, and a `state`, `message`, `since` and `remedy`.
        """
        scope = None if namespace == "*" else namespace
        return list((await self._hub.request("GET", kinds.ATTENTION, namespace=scope, limit=limit))["items"])

    def record(self, name: str) -> AbstractAsyncContextManager[AsyncRecording]:
        """A `with` block that is recorded in the lineage as the job `name`, with the versions that it read and wrote.

        It notes the files that this process and its forked children read and write through the SDK or `fluvial://`
        URLs, in any thread. At its end it waits until the writes are in a version. An exception marks the job as
        failed. A block that writes nothing is not recorded.

        Raises:
            Forbidden: The user may not change one of the outputs.

        """
        return recording(self._hub, self.namespace, name)

    async def export_catalog(self, to: str | Named, *, name: str | None = None, all_versions: bool = False) -> Json:
        """Writes every table as Parquet to `_catalog/NAME` in a storage. Returns its `uri` and `tables`."""
        path = f"{kinds.STORAGE.path('', name_of(to))}/export"
        answer = await self._hub.request("POST", path, {"name": name, "allVersions": all_versions})
        if "tables" not in answer:
            raise FluvialError(answer["message"], answer.get("reason", ""))
        return answer
