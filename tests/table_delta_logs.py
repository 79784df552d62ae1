"""Writes Delta tables with each form of log for `table_contents.py`, and finds what `deltalake` reads from them.

The library writes the data, the commits and classic checkpoints. The other forms are made by rewriting those.
"""

import json
import struct
import uuid
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import deltalake  # type: ignore[import-not-found]
import pyarrow as pa  # type: ignore[import-not-found]
import pyarrow.compute as pc  # type: ignore[import-not-found]
import pyarrow.parquet as pq  # type: ignore[import-not-found]

Z85 = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#"


def append(table: Path, start: int, *columns: str, **options: Any) -> None:
    """Adds ten rows in two partitions."""
    rows = pa.table({"id": range(start, start + 10), "day": ["mon", "tue"] * 5} | {it: ["x"] * 10 for it in columns})
    deltalake.write_deltalake(table, rows, mode="append", partition_by="day", **options)


def write_lines(file: Path, actions: list[dict[str, Any]]) -> None:
    file.write_text("".join(json.dumps(action) + "\n" for action in actions))


def commit(table: Path, actions: list[dict[str, Any]]) -> None:
    version = max(int(file.name[:20]) for file in table.glob("_delta_log/0*")) + 1
    write_lines(table / f"_delta_log/{version:020}.json", actions)


def protocol(feature: str) -> dict[str, Any]:
    features = {"readerFeatures": [feature], "writerFeatures": [feature]}
    return {"protocol": {"minReaderVersion": 3, "minWriterVersion": 7, **features}}


def first_add(table: Path) -> dict[str, Any]:
    """The action that has added a file of five rows in the first commit."""
    actions = map(json.loads, (table / f"_delta_log/{0:020}.json").read_text().splitlines())
    return dict(next(action["add"] for action in actions if "add" in action))


def with_checkpoint(table: Path, rewrite: Callable[[Path, pa.Table], None], feature: str = "", **options: Any) -> None:
    """Writes a table whose first commits are gone, and has `rewrite` write its checkpoint under a given stem."""
    append(table, 0, **options)
    removed = first_add(table)
    append(table, 10)
    deltalake.DeltaTable(table).delete("id > 17")
    if feature:
        commit(table, [protocol(feature)])
    deltalake.DeltaTable(table).create_checkpoint()
    [checkpoint] = table.glob("_delta_log/*.checkpoint.*")
    actions = pq.read_table(checkpoint)
    version = checkpoint.name[:20]
    for file in table.glob("_delta_log/*"):
        if file.name != f"{version}.json":
            file.unlink()
    rewrite(checkpoint.with_name(f"{version}.checkpoint"), actions)
    commit(table, [{"remove": {"path": removed["path"], "dataChange": True}}])


def classic(stem: Path, actions: pa.Table) -> None:
    pq.write_table(actions, f"{stem}.parquet", row_group_size=2)


def only_parsed_statistics(stem: Path, actions: pa.Table) -> None:
    """Keeps a checkpoint that has its statistics only as columns, and checks that it is one."""
    assert all(add["stats_parsed"] and not add.get("stats") for add in actions["add"].drop_null().to_pylist())
    classic(stem, actions)


def in_parts(stem: Path, actions: pa.Table) -> None:
    """Writes a checkpoint in two parts, and one of three parts whose writer has failed."""
    for part, total, rows in [(1, 2, actions.slice(3)), (2, 2, actions.slice(0, 3)), (3, 3, actions.slice(0, 1))]:
        pq.write_table(rows, f"{stem}.{part:010}.{total:010}.parquet")


def write_sidecars(stem: Path, actions: pa.Table) -> list[dict[str, Any]]:
    """Moves the actions on files into two sidecar files. Returns the other actions of a V2 checkpoint."""
    (folder := stem.with_name("_sidecars")).mkdir()
    files = actions.select(["add", "remove"]).filter(pc.field("add").is_valid() | pc.field("remove").is_valid())
    others: list[dict[str, Any]] = [{"checkpointMetadata": {"version": int(stem.name[:20])}}]
    for rows in (files.slice(0, 2), files.slice(2)):
        pq.write_table(rows, file := folder / f"{uuid.uuid4()}.parquet")
        others.append({"sidecar": {"path": file.name, "sizeInBytes": file.stat().st_size, "modificationTime": 0}})
    for row in actions.select(["metaData", "protocol"]).to_pylist(maps_as_pydicts="strict"):
        others += [{kind: action} for kind, action in row.items() if action]
    return others


def v2_in_json(stem: Path, actions: pa.Table) -> None:
    write_lines(Path(f"{stem}.{uuid.uuid4()}.json"), write_sidecars(stem, actions))


def v2_in_parquet(stem: Path, actions: pa.Table) -> None:
    others = pa.Table.from_pylist(write_sidecars(stem, actions), actions.schema)
    pq.write_table(others, f"{stem}.{uuid.uuid4()}.parquet")


def with_deletion_vector(table: Path) -> None:
    """Deletes two rows of a file with a vector, which is then read from a checkpoint."""
    append(table, 0)
    add = first_add(table)
    # Delta's magic number, and a 64-bit Roaring bitmap with one container that holds the rows 0 and 3.
    bitmap = struct.pack("<IQI IIHHI HH", 1681511377, 1, 0, 12346, 1, 0, 1, 16, 0, 3)
    name = uuid.uuid4()
    checked = struct.pack(">BI", 1, len(bitmap)) + bitmap + struct.pack(">I", zlib.crc32(bitmap))
    (table / f"deletion_vector_{name}.bin").write_bytes(checked)
    words = struct.unpack(">4I", name.bytes)
    encoded = "".join(Z85[word // 85**power % 85] for word in words for power in range(4, -1, -1))
    vector = {"storageType": "u", "pathOrInlineDv": encoded, "offset": 1, "sizeInBytes": len(bitmap), "cardinality": 2}
    remove = {"path": add["path"], "dataChange": True}
    commit(table, [protocol("deletionVectors"), {"remove": remove}, {"add": add | {"deletionVector": vector}}])
    deltalake.DeltaTable(table).create_checkpoint()


def with_long_log(table: Path) -> None:
    """Follows a checkpoint with a new column, a commit of 9 MiB and 250 more commits."""
    append(table, 0)
    deltalake.DeltaTable(table).create_checkpoint()
    append(table, 10, "email", schema_mode="merge")
    commit(table, [{"txn": {"appId": f"{number:01000}", "version": 1}} for number in range(9500)])
    for number in range(250):
        commit(table, [{"txn": {"appId": "stream", "version": number}}])


def write_delta_logs(folder: Path) -> dict[str, tuple[int, list[str]]]:
    """Writes the tables below `folder`. Returns the rows and the columns that the library reads from each."""
    as_struct = {"delta.checkpoint.writeStatsAsJson": "false", "delta.checkpoint.writeStatsAsStruct": "true"}
    with_checkpoint(folder / "classic", classic)
    with_checkpoint(folder / "mapped", classic, configuration={"delta.columnMapping.mode": "name"})
    with_checkpoint(folder / "parsed", only_parsed_statistics, configuration=as_struct)
    with_checkpoint(folder / "parts", in_parts)
    with_checkpoint(folder / "v2-json", v2_in_json, "v2Checkpoint")
    with_checkpoint(folder / "v2-parquet", v2_in_parquet, "v2Checkpoint")
    with_deletion_vector(folder / "vector")
    with_long_log(folder / "long")
    found = {}
    for table in sorted(folder.iterdir()):
        query = deltalake.QueryBuilder().register("t", deltalake.DeltaTable(table)).execute("select * from t")
        rows = pa.table(query.read_all())
        found[table.name] = (rows.num_rows, [field.name for field in deltalake.DeltaTable(table).schema().fields])
    return found
