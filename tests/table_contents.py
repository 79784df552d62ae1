"""Compares the catalog's tables with what PyArrow, Delta Lake and Iceberg find in the same files.

With a folder as its argument, it checks each Parquet file below that folder instead. Use that on a checkout of the
format's public test files, `apache/parquet-testing`.
"""

import decimal
import lzma
import shutil
import sys
import tempfile
import time
from pathlib import Path

import deltalake  # type: ignore[import-not-found]
import pyarrow as pa  # type: ignore[import-not-found]
import pyarrow.parquet as pq  # type: ignore[import-not-found]
from pyiceberg.catalog.sql import SqlCatalog  # type: ignore[import-not-found]
from table_delta_logs import write_delta_logs
from table_readers import Fleet

# The rows, and each column's name with its type. A type of `None` is not compared.
Expected = tuple[int | None, list[tuple[str, str | None]]]


def of_arrow(rows: int, schema: pa.Schema) -> Expected:
    """PyArrow adds details to the names of maps, dictionaries and extension types, which the catalog leaves out."""
    has_details = ("map<", "dictionary<", "extension<")
    types = [None if any(word in str(it.type) for word in has_details) else str(it.type) for it in schema]
    return rows, list(zip(schema.names, types, strict=True))


def of_parquet(path: Path) -> Expected:
    """What PyArrow finds in a footer."""
    file = pq.ParquetFile(path)
    return of_arrow(sum(file.metadata.row_group(it).num_rows for it in range(file.num_row_groups)), file.schema_arrow)


def write_tables(folder: Path) -> dict[str, Expected]:
    """Writes a table with each library, and returns what the library reads back."""
    rich = pa.table({
        "id": pa.array([1, 2], pa.uint16()),
        "at": pa.array([1, 2], pa.timestamp("ms", "Europe/Oslo")),
        "price": [decimal.Decimal("1.50"), None],
        "tags": [["a"], []],
        "point": [{"x": 1.0}, None],
        "vector": pa.array([[1, 2], [3, 4]], pa.list_(pa.float32(), 2)),
        "text": pa.array(["a", "b"], pa.large_string()),
    })  # fmt: skip
    pq.write_table(rich, folder / "rich.parquet", row_group_size=1)
    with pa.ipc.new_file(folder / "rich.feather", rich.schema) as file:
        file.write_table(rich, max_chunksize=1)
    (folder / "small.csv.xz").write_bytes(lzma.compress(b"a,b\n1,x\n"))

    def rows(start: int) -> pa.Table:
        return pa.table({"id": range(start, start + 10), "day": ["mon", "tue"] * 5})

    delta = folder / "delta"
    for start in (0, 10, 20):
        deltalake.write_deltalake(delta, rows(start), mode="append", partition_by="day")
    deltalake.DeltaTable(delta).delete("id < 5")
    deltalake.DeltaTable(delta).create_checkpoint()
    deltalake.DeltaTable(delta).delete("id > 27")
    deltalake.write_deltalake(delta, rows(30).append_column("note", [["x"] * 10]), mode="append", schema_mode="merge")
    live = deltalake.DeltaTable(delta).to_pyarrow_table()

    catalog = SqlCatalog("test", uri=f"sqlite:///{folder.parent}/catalog.db", warehouse=folder.as_uri())
    catalog.create_namespace("lake")
    # The metadata of a dropped table stays, and has higher numbers than that of its successor.
    dropped = catalog.create_table("lake.trips", rich.select(["text"]).schema)
    for _ in range(8):
        dropped.append(rich.select(["text"]))
    catalog.drop_table("lake.trips")
    iceberg = catalog.create_table("lake.trips", rows(0).schema)
    iceberg.append(rows(0))
    iceberg.append(rows(10))
    iceberg.delete("id < 5")
    with iceberg.update_schema() as update:
        update.rename_column("day", "weekday")
    return {
        "rich.parquet": of_parquet(folder / "rich.parquet"),
        "rich.feather": of_arrow(rich.num_rows, rich.schema),
        "small.csv.xz": (1, [("a", "int64"), ("b", "string")]),
        "delta": (live.num_rows, [(name, None) for name in live.column_names]),
        **{
            f"logs/{name}": (count, [(column, None) for column in columns])
            for name, (count, columns) in write_delta_logs(folder / "logs").items()
        },
        "lake/trips": (iceberg.scan().to_arrow().num_rows, [("id", "long"), ("weekday", "string")]),
    }


def differences(fleet: Fleet, folder: Path, expected: dict[str, Expected]) -> list[str]:
    """Registers a folder, and compares its tables."""
    query = fleet.query
    name = folder.name
    fleet.run(f"dataset create {name} --source {folder} --wait")
    deadline = time.monotonic() + 60
    while not query(f"select 1 from datasets where name = '{name}' and described_version = version"):
        assert time.monotonic() < deadline, f"{name} was not described"
        time.sleep(0.05)
    counts = {it["path"]: it["row_count"] for it in query(f"select * from tables where dataset = '{name}'")}
    columns = query(f"select * from columns where dataset = '{name}' order by position")
    problems = [f"{path}: an unexpected table" for path in counts.keys() - expected.keys()]
    for path, (rows, wanted) in expected.items():
        untyped = {column for column, data_type in wanted if data_type is None}
        found = [
            (it["name"], None if it["name"] in untyped else it["data_type"]) for it in columns if it["path"] == path
        ]
        if (counts.get(path), found) != (rows, wanted):
            problems.append(f"{path}: found {counts.get(path)} {found}, expected {rows} {wanted}")
    return problems


def check_public_files(fleet: Fleet, work: Path, public: Path) -> list[str]:
    """Each file gets a dataset of its own, because files with the same columns would be one table."""
    problems = []
    for number, path in enumerate(sorted(public.rglob("*.parquet"))):
        try:
            expected = of_parquet(path)
        except pa.ArrowException, OSError:
            print(f"PyArrow cannot read {path.name}")
            continue
        (folder := work / f"file-{number}").mkdir()
        shutil.copy(path, folder)
        problems += differences(fleet, folder, {path.name: expected})
    return problems


def main() -> None:
    """Exits with the differences, if there are any."""
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        fleet = Fleet(work)
        try:
            if sys.argv[1:]:
                problems = check_public_files(fleet, work, Path(sys.argv[1]))
            else:
                (folder := work / "tables").mkdir()
                problems = differences(fleet, folder, write_tables(folder))
        finally:
            fleet.kill()
    sys.exit("\n".join(problems) or None)


if __name__ == "__main__":
    main()
