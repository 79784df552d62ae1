"""SQL parameters and results."""

from __future__ import annotations

import html
import json
import math
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from typing import TYPE_CHECKING, Any

from ._util import Json, require

if TYPE_CHECKING:
    import pandas
    import polars
    import pyarrow

type Value = str | int | float | datetime | date | timedelta | None
type Parameter = Value | Sequence[Value]

_PREVIEW_ROWS = 20
_INTERVAL = re.compile(r"(?:(\S+) years? ?)?(?:(\S+) mons? ?)?(?:(\S+) days? ?)?(?:([+-]?)(\d+):(\d+):([\d.]+))?")
# Question marks in strings, quoted names and comments are not placeholders. Brackets quote, except after ARRAY.
_TOKEN = re.compile(r"""'[^']*'|"[^"]*"|`[^`]*`|(?i:\barray\s*\[)|\[[^]]*]|--[^\n]*|/\*.*?(?:\*/|\Z)|\?""", re.DOTALL)


def bind(sql: str, parameters: Sequence[Parameter]) -> str:
    """Replaces each `?` with a literal."""
    if (wanted := _TOKEN.findall(sql).count("?")) != len(parameters):
        raise ValueError(f"the statement takes {wanted} parameters, but got {len(parameters)}")
    values = iter(parameters)
    return _TOKEN.sub(lambda it: _parameter(next(values), sql[: it.start()]) if it[0] == "?" else it[0], sql)


def _parameter(value: Any, before: str) -> str:
    """The SQL literal of a parameter. A list becomes an array, or a list of values if it follows `IN`."""
    # Convert NumPy scalars and arrays, and pandas series, to plain Python values.
    value = value.tolist() if hasattr(value, "tolist") else value
    if not isinstance(value, list | tuple | set):
        return f"({_literal(value)})"
    items = ", ".join(_literal(one.item() if hasattr(one, "item") else one) for one in value)
    if not (after_in := re.search(r"(?i)\bin\s*(\(?)\s*\Z", before)):
        return f"(ARRAY[{items}])" if items else "(ARRAY[]::text[])"
    items = items or "SELECT NULL WHERE 1 = 0"
    return items if after_in[1] else f"({items})"


def _literal(value: object) -> str:
    if value is None:
        return "NULL"
    if isinstance(value, int):
        return str(int(value))
    if isinstance(value, float) and math.isfinite(value):
        return repr(float(value))
    if isinstance(value, str) and "\0" not in value:
        return "'" + value.replace("'", "''") + "'"
    if isinstance(value, datetime):
        return f"timestamptz '{(value.astimezone(UTC) if value.tzinfo else value).isoformat()}'"
    if isinstance(value, date):
        return f"date '{value}'"
    if isinstance(value, timedelta):
        return f"interval '{value.days} days {value.seconds}.{value.microseconds:06} seconds'"
    raise TypeError(
        f"a parameter is a string without NUL, a finite number, a time, a timedelta, None or a list, not {value!r}"
    )


def _time(value: Any) -> datetime:
    return datetime.fromisoformat(value).replace(tzinfo=UTC)


def _duration(text: Any) -> timedelta:
    """Parses an SQL interval. A year has 365.25 days and a month 30, as in `extract(epoch …)`."""
    if not (found := _INTERVAL.fullmatch(str(text))):
        raise ValueError(text)
    years, months, days, hours, minutes, seconds = (float(found[part] or 0) for part in (1, 2, 3, 5, 6, 7))
    time = timedelta(hours=hours, minutes=minutes, seconds=seconds)
    return timedelta(days=365.25 * years + 30 * months + days) + (-time if found[4] == "-" else time)


# For each of the hub's logical column types: the Python type, and the function that converts a value to it.
_LOGICAL: dict[str, tuple[type, Callable[[Any], Any]]] = {
    **dict.fromkeys(("timestamptz", "timestamp", "date"), (datetime, _time)),
    "boolean": (bool, bool),
    "interval": (timedelta, _duration),
    "array": (list, json.loads),
}


class QueryResult:
    """The result of `Client.query`. Iterating over it gives a dict for each row.

    Attributes:
        columns: The column names.
        rows: The rows as tuples. Times, intervals and arrays are text here. In `arrow`, `pandas` and `polars` they
            are timestamps in UTC, durations and lists.

    """

    def __init__(self, table: Json) -> None:
        self.columns: list[str] = [column["name"] for column in table["columns"]]
        self._declared: list[str] = [column["type"] for column in table["columns"]]
        self._logical: list[str] = [column.get("logicalType", "") for column in table["columns"]]
        self.rows: list[tuple[Any, ...]] = [tuple(map(self._cell, row, self._logical)) for row in table["rows"]]

    @staticmethod
    def _cell(value: Any, logical: str) -> Any:
        return bool(value) if logical == "boolean" and isinstance(value, int) else value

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
        """Yields each column with its values converted to a single type. In SQLite, each value has its own type."""
        for index, (name, declared) in enumerate(zip(self.columns, self._declared, strict=True)):
            values = [row[index] for row in self.rows]
            if converted := self._converted(self._logical[index], values):
                yield name, *converted
                continue
            seen = {type(value) for value in values if value is not None}
            seen = seen or {{"integer": int, "real": float}.get(declared, str)}
            kind = int if seen == {int} else float if seen <= {int, float} else str
            yield name, kind, [None if value is None else kind(value) for value in values]

    @staticmethod
    def _converted(logical: str, values: list[Any]) -> tuple[type, list[Any]] | None:
        """Converts a column of a logical type. `None` for other columns, or if Python cannot represent a value."""
        with suppress(KeyError, ValueError, OverflowError):
            kind, convert = _LOGICAL[logical]
            return kind, [None if value is None else convert(value) for value in values]
        return None

    def arrow(self) -> pyarrow.Table:
        """The result as an Arrow table."""
        pa = require("pyarrow", "arrow")
        types = {int: pa.int64(), float: pa.float64(), str: pa.string(), datetime: pa.timestamp("us", "UTC")}
        types |= {bool: pa.bool_(), timedelta: pa.duration("us"), list: None}
        return pa.table([pa.array(values, types[kind]) for _, kind, values in self._typed()], names=self.columns)

    def pandas(self) -> pandas.DataFrame:
        """The result as a pandas frame. Integer columns stay exact even with nulls."""
        pd = require("pandas", "pandas")
        types = {int: "Int64", float: "float64", str: "string", datetime: "datetime64[us, UTC]"}
        types |= {bool: "boolean", timedelta: "timedelta64[us]", list: "object"}
        return pd.concat([pd.Series(data, dtype=types[kind], name=name) for name, kind, data in self._typed()], axis=1)

    def polars(self) -> polars.DataFrame:
        """The result as a Polars frame."""
        pl = require("polars", "polars")
        types: dict[type, Any] = {datetime: pl.Datetime("us", "UTC"), timedelta: pl.Duration("us"), list: None}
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
