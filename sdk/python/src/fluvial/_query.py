"""SQL parameters and results."""

from __future__ import annotations

import html
import math
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import date, datetime, timedelta, timezone
from typing import TYPE_CHECKING, Any, TypeAlias

from ._util import Json, parse_time, require

if TYPE_CHECKING:
    import pandas
    import polars
    import pyarrow

Parameter: TypeAlias = str | int | float | datetime | date | timedelta | None

_PREVIEW_ROWS = 20
# Question marks in strings, quoted names and comments are not placeholders. Brackets quote, except after ARRAY.
_TOKEN = re.compile(r"""'[^']*'|"[^"]*"|`[^`]*`|(?i:\barray\s*\[)|\[[^]]*]|--[^\n]*|/\*.*?(?:\*/|\Z)|\?""", re.DOTALL)


def bind(sql: str, parameters: Sequence[Parameter]) -> str:
    """Replaces each `?` with a literal."""
    if (wanted := _TOKEN.findall(sql).count("?")) != len(parameters):
        raise ValueError(f"the statement takes {wanted} parameters, but got {len(parameters)}")
    literals = map(_literal, parameters)
    return _TOKEN.sub(lambda token: f"({next(literals)})" if token[0] == "?" else token[0], sql)


def _literal(value: Parameter) -> str:
    if value is None:
        return "NULL"
    if isinstance(value, int):
        return str(int(value))
    if isinstance(value, float) and math.isfinite(value):
        return repr(float(value))
    if isinstance(value, str) and "\0" not in value:
        return "'" + value.replace("'", "''") + "'"
    if isinstance(value, datetime):
        return f"timestamptz '{(value.astimezone(timezone.utc) if value.tzinfo else value).isoformat()}'"
    if isinstance(value, date):
        return f"date '{value}'"
    if isinstance(value, timedelta):
        return f"interval '{value.days} days {value.seconds}.{value.microseconds:06} seconds'"
    raise TypeError(f"a parameter is a string without NUL, a finite number, a time, a timedelta or None, not {value!r}")


def _times(values: list[Any]) -> list[datetime | None] | None:
    """`None` if one is not a time that Python has, such as `infinity`."""
    with suppress(ValueError):
        return [None if one is None else parse_time(one if ":" in str(one) else f"{one}T00:00:00") for one in values]
    return None


class QueryResult:
    """The result of `Client.query`. Iterating over it gives a dict for each row.

    Attributes:
        columns: The column names.
        rows: The rows as tuples. Times are text here, and timestamps in UTC in `arrow`, `pandas` and `polars`.

    """

    def __init__(self, table: Json) -> None:
        self.columns: list[str] = [column["name"] for column in table["columns"]]
        self.rows: list[tuple[Any, ...]] = [tuple(row) for row in table["rows"]]
        self._declared: list[str] = [column["type"] for column in table["columns"]]
        self._is_time = [
            column.get("logicalType") in ("timestamptz", "timestamp", "date") for column in table["columns"]
        ]

    def __len__(self) -> int:
        return len(self.rows)

    def __iter__(self) -> Iterator[dict[str, Any]]:
        return (dict(zip(self.columns, row, strict=True)) for row in self.rows)

    def scalar(self) -> Any:
        """The value of a result with one row and one column."""
        if len(self.rows) != 1 or len(self.columns) != 1:
            raise ValueError(f"expected one value, but got {len(self.rows)} rows of {len(self.columns)} columns")
        return self.rows[0][0]

    def _typed(self) -> Iterator[tuple[str, type, list[Any]]]:
        """Each column with one type. SQLite allows a type for each value."""
        for index, (name, declared) in enumerate(zip(self.columns, self._declared, strict=True)):
            values = [row[index] for row in self.rows]
            if self._is_time[index] and (times := _times(values)) is not None:
                yield name, datetime, times
                continue
            seen = {type(value) for value in values if value is not None}
            seen = seen or {{"integer": int, "real": float}.get(declared, str)}
            kind = int if seen == {int} else float if seen <= {int, float} else str
            yield name, kind, [None if value is None else kind(value) for value in values]

    def arrow(self) -> pyarrow.Table:
        """The result as an Arrow table."""
        pa = require("pyarrow", "arrow")
        types = {int: pa.int64(), float: pa.float64(), str: pa.string(), datetime: pa.timestamp("us", "UTC")}
        return pa.table([pa.array(values, types[kind]) for _, kind, values in self._typed()], names=self.columns)

    def pandas(self) -> pandas.DataFrame:
        """The result as a pandas frame. Integer columns stay exact even with nulls."""
        pd = require("pandas", "pandas")
        types = {int: "Int64", float: "float64", str: "string", datetime: "datetime64[us, UTC]"}
        return pd.concat([pd.Series(data, dtype=types[kind], name=name) for name, kind, data in self._typed()], axis=1)

    def polars(self) -> polars.DataFrame:
        """The result as a Polars frame."""
        pl = require("polars", "polars")
        types: dict[type, Any] = {datetime: pl.Datetime("us", "UTC")}
        return pl.DataFrame(
            [pl.Series(name, values, dtype=types.get(kind, kind)) for name, kind, values in self._typed()]
        )

    def _preview(self) -> list[list[str]]:
        rows = [["NULL" if value is None else str(value) for value in row] for row in self.rows[:_PREVIEW_ROWS]]
        return [self.columns, *rows, *([[f"({len(self)} rows in all)"]] if len(self) > _PREVIEW_ROWS else [])]

    def __repr__(self) -> str:
        lines = self._preview()
        widths = [max(map(len, column)) for column in zip(*lines[: _PREVIEW_ROWS + 1], strict=True)]
        return "\n".join("  ".join(map(str.ljust, line, widths)).rstrip() for line in lines)

    def _repr_html_(self) -> str:
        def row(cells: list[str], tag: str = "td") -> str:
            return "<tr>" + "".join(f"<{tag}>{html.escape(cell)}</{tag}>" for cell in cells) + "</tr>"

        head, *body = self._preview()
        return f"<table><thead>{row(head, 'th')}</thead><tbody>{''.join(map(row, body))}</tbody></table>"
