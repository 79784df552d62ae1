"""Cuts over tables that their own libraries have written, in the ways that once gave a copy other rows than its source.

`./test table-readers` runs it, with the tables in MinIO.
"""

import json
import tempfile
import time
import uuid
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

from table_readers import (
    Fleet,
    arrow_fs,
    catalog,
    deltalake,
    file_system,
    flags,
    iceberg_options,
    iceberg_table,
    ids,
    lance,
    minio,
    row,
    store_options,
)


def register(fleet: Fleet, name: str) -> None:
    """Makes a dataset of `s3://source/NAME`, whose copy is `s3://mirror/NAME`."""
    fleet.run(f"dataset create {name} --source s3://source/{name} {flags()} --cluster a --wait")


def refused(fleet: Fleet, command: str, expected: str) -> None:
    try:
        output = fleet.run(command)
    except AssertionError as error:
        assert expected in str(error), error
    else:
        raise AssertionError(f"fluvial {command} has succeeded: {output}")


def append(uri: str, *numbers: int) -> None:
    for number in numbers:
        deltalake.write_deltalake(f"{uri}/delta", row(number), mode="append", storage_options=store_options())
        lance.write_dataset(row(number), f"{uri}/lance", mode="append", storage_options=store_options())


def rows(uri: str) -> list[list[int]]:
    delta = deltalake.DeltaTable(f"{uri}/delta", storage_options=store_options()).to_pyarrow_table()
    return [ids(delta), ids(lance.dataset(f"{uri}/lance", storage_options=store_options()).to_table())]


def until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, f"timed out until {what}"
        time.sleep(0.5)


def undone_commits_never_mix_with_the_sources(fleet: Fleet) -> None:
    append("s3://source/undone", 1, 2)
    register(fleet, "undone")
    warned = [line for line in fleet.run("cutover undone --to new").splitlines() if line.startswith("warning: ")]
    assert len(warned) == 1 and "as of a time" in warned[0], warned
    append("s3://mirror/undone", 101, 102, 103)
    fleet.run("cutover undone --undo --abandon-changes")
    append("s3://source/undone", 3)

    refused(fleet, "sync undone --to new --wait", "2 tables get no files")
    refused(fleet, "cutover undone --to new", "--delete-foreign")
    assert rows("s3://mirror/undone") == [[1, 2, 101, 102, 103]] * 2
    assert f"_delta_log/{4:020}.json" in fleet.run("sync undone --to new --delete-foreign --dry-run")
    fleet.run("cutover undone --to new --delete-foreign")
    append("s3://mirror/undone", 4)
    assert rows("s3://mirror/undone") == [[1, 2, 3, 4]] * 2


def vacuum_does_not_stop_a_follower(fleet: Fleet) -> None:
    source, mirror = "s3://source/vacuum", "s3://mirror/vacuum"
    append(source, *range(12))
    register(fleet, "vacuum")
    fleet.run("sync vacuum --to new --follow --interval 1s --name follower --wait")
    fleet.run("op pause follower")
    until("the pause", lambda: json.loads(fleet.run("get datamigrate follower -o json"))["status"]["phase"] == "Paused")
    table = deltalake.DeltaTable(f"{source}/delta", storage_options=store_options())
    table.optimize.compact()
    table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    lance.dataset(f"{source}/lance", storage_options=store_options()).optimize.compact_files()
    lance.dataset(f"{source}/lance", storage_options=store_options()).cleanup_old_versions(timedelta(0))
    append(source, 12)
    fleet.run("op resume follower")

    def status() -> Any:
        return json.loads(fleet.run("get datamigrate follower -o json"))["status"]

    until("the vacuum is copied", lambda: len(names("mirror/vacuum/lance/data")) == 2)
    until("the pass ends", lambda: status()["reason"] == "Following")
    assert rows(mirror) == [list(range(13))] * 2
    assert names("mirror/vacuum/delta") == names("source/vacuum/delta")


def names(directory: str) -> list[str]:
    return sorted(entry.base_name for entry in file_system().get_file_info(arrow_fs.FileSelector(directory)))


def unusual_tables_are_relocated_or_named(fleet: Fleet, work: Path) -> None:
    tables, top = catalog(work, "old"), "s3://source/unusual"
    for name, path in [("beside", "meta/beside"), ("later", "meta/later"), ("unnumbered", "")]:
        own = {"write.metadata.path": f"{top}/{path}"} if path else {}
        first = {} if name == "later" else own
        table = tables.create_table(f"db.{name}", row(0).schema, f"{top}/{name}", properties=first)
        table.append(row(0))
        if name == "later":
            table.transaction().set_properties(own).commit_transaction()
        table.append(row(1))
    directory = "source/unusual/unnumbered/metadata"
    for name in (name for name in names(directory) if name.endswith(".metadata.json")):
        file_system().move(f"{directory}/{name}", f"{directory}/{uuid.uuid4()}.metadata.json")
    lance.write_dataset(row(0), f"{top}/branched", storage_options=store_options()).create_branch("other")
    with file_system().open_output_stream("source/unusual/other/manifest/list") as file:
        file.write(b"\x00\x1as3a://source/unusual/other/data\x00")
    register(fleet, "unusual")

    refused(fleet, "cutover unusual --to new --relocate-tables", '"branched" may still need the old place')
    for command in ["--dry-run", "--name switch"]:
        output = fleet.run(f"cutover unusual --to new --relocate-tables --allow-left-out {command}")
        warned = [line for line in output.splitlines() if line.lower().startswith("warning:")]
        assert len(warned) == 2 and '"branched"' in warned[0] and '"other"' in warned[1], output
    file_system().delete_dir("source/unusual")
    relocated = json.loads(fleet.run("get datamigrate switch -o json"))["status"]["tables"]
    assert {table["path"] for table in relocated} == {"meta/beside", "meta/later", "unnumbered"}, relocated
    # The first of a table's results is its most recent.
    for location in {table["path"]: table["metadata"] for table in reversed(relocated)}.values():
        assert ids(iceberg_table.StaticTable.from_metadata(location, iceberg_options()).scan().to_arrow()) == [0, 1]


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, minio(Path(directory)):
        fleet = Fleet(Path(directory))
        try:
            fleet.run(f"storage create new --cluster a --uri s3://mirror {flags()}")
            undone_commits_never_mix_with_the_sources(fleet)
            vacuum_does_not_stop_a_follower(fleet)
            unusual_tables_are_relocated_or_named(fleet, Path(directory))
        finally:
            fleet.kill()


if __name__ == "__main__":
    main()
