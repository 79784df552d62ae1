"""Writes tables with their own libraries, and reads their mirror under a follower whose agent is killed.

`./test table-readers` runs it. Each table has the rows 0 to N after every commit, so a read that fails, lacks a row,
repeats one or goes back in time is a fault. After the cutover the source is deleted, and each table must have its
rows and its history, and take an append.
"""

import argparse
import importlib
import json
import multiprocessing
import os
import socket
import subprocess
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager, nullcontext
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any
from unittest.mock import patch

# CI checks the types of this file without these libraries.
arrow, deltalake, lance, iceberg_sql, iceberg_io, iceberg_table = map(
    importlib.import_module,
    ["pyarrow", "deltalake", "lance", "pyiceberg.catalog.sql", "pyiceberg.io.pyarrow", "pyiceberg.table"],
)
arrow_fs, parquet, iceberg_manifest = map(
    importlib.import_module, ["pyarrow.fs", "pyarrow.parquet", "pyiceberg.manifest"]
)
# It would ask AWS where a bucket is.
patch.object(iceberg_io, "_cached_resolve_s3_region", lambda bucket: None).start()

ROW_BYTES = 20_000
LINK_BYTES_PER_SECOND = 1_000_000
COMPACT_EVERY = 10
# Vacuums keep nothing, so on a busy machine a table could lose a file during every pass.
AWAIT_MIRROR_EVERY = 15
# Enough that a pass looks up the changed paths in place of listing the mirror.
OTHER_FILES = 4000
KEY = "table-readers"
PATH_FIELD, POSITION_FIELD = 2147483546, 2147483545


def endpoint() -> str | None:
    """The address of MinIO, if the tables are in buckets."""
    return os.environ.get("TABLE_READERS_ENDPOINT")


def source(work: Path) -> str:
    return "s3://source" if endpoint() else f"file://{work}/source"


def storage(work: Path) -> str:
    return "s3://mirror" if endpoint() else f"file://{work}/mirror"


def mirror(work: Path) -> str:
    return f"{storage(work)}/lake"


def s3_options() -> dict[str, str]:
    address = endpoint()
    keys = {"access_key_id": KEY, "secret_access_key": KEY, "region": "us-east-1"}
    return {"endpoint": address, **keys} if address else {}


def flags() -> str:
    """The options for Fluvial's command line."""
    return " ".join(f"--{'secret-' * ('key' in name)}option {name}={value}" for name, value in s3_options().items())


def store_options() -> dict[str, str] | None:
    """For Delta Lake and Lance."""
    return {**s3_options(), "allow_http": "true"} if endpoint() else None


def iceberg_options() -> dict[str, str]:
    return {f"s3.{name.replace('_', '-')}": value for name, value in s3_options().items()}


def file_system() -> Any:
    if not endpoint():
        return arrow_fs.LocalFileSystem()
    keys = {"access_key": KEY, "secret_key": KEY, "region": "us-east-1"}
    return arrow_fs.S3FileSystem(
        endpoint_override=endpoint(), allow_bucket_creation=True, allow_bucket_deletion=True, **keys
    )


def catalog(work: Path, name: str) -> Any:
    opened = iceberg_sql.SqlCatalog(name, uri=f"sqlite:///{work}/{name}.db", **iceberg_options())
    opened.create_namespace_if_not_exists("db")
    return opened


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


@contextmanager
def minio(work: Path) -> Iterator[None]:
    address = free_address()
    settings = {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": KEY, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    command = ["minio", "server", "--quiet", "--address", address, f"{work}/minio"]
    # The libraries must not look for a cloud identity.
    variables = {"TABLE_READERS_ENDPOINT": f"http://{address}", "AWS_EC2_METADATA_DISABLED": "true"}
    with subprocess.Popen(command, env={**os.environ, **settings}) as server, patch.dict(os.environ, variables):
        try:
            deadline = time.monotonic() + 120
            while True:
                try:
                    file_system().create_dir("source")
                    break
                except OSError:
                    assert server.poll() is None and time.monotonic() < deadline, "MinIO did not start"
                    time.sleep(0.5)
            file_system().create_dir("mirror")
            yield
        finally:
            server.kill()


def row(number: int) -> Any:
    return arrow.table({"id": [number], "payload": [os.urandom(ROW_BYTES)]})


def ids(rows: Any) -> list[int]:
    return sorted(rows["id"].to_pylist())


def write_delta(work: Path, number: int) -> None:
    path = f"{source(work)}/delta"
    retention = {"delta.logRetentionDuration": "interval 5 seconds"}
    deltalake.write_deltalake(
        path, row(number), mode="append", configuration=retention, storage_options=store_options()
    )
    if number and number % COMPACT_EVERY == 0:
        table = deltalake.DeltaTable(path, storage_options=store_options())
        # This removes what the previous compaction has replaced: the manual asks for a retention longer than the lag.
        table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
        table.optimize.compact()
        # Without it, the mirror would have to pass through the commits whose files are vacuumed next.
        table.create_checkpoint()
        table.cleanup_metadata()


def read_delta(work: Path, version: int | None = None) -> list[int]:
    """Reads again if a vacuum has overtaken it, which can happen at the source too."""
    table = deltalake.DeltaTable(f"{mirror(work)}/delta", version, store_options())
    try:
        return ids(table.to_pyarrow_table())
    except FileNotFoundError as error:
        newest = deltalake.DeltaTable(f"{mirror(work)}/delta", None, store_options())
        is_needed = any(uri.rpartition("/")[2] in str(error) for uri in newest.file_uris())
        if version is not None or is_needed or newest.version() == table.version():
            raise
        return read_delta(work)


def write_lance(work: Path, number: int) -> None:
    table = lance.write_dataset(
        row(number), f"{source(work)}/lance", mode="append" if number else "create", storage_options=store_options()
    )
    if number and number % COMPACT_EVERY == 0:
        table.optimize.compact_files()
        table.cleanup_old_versions(older_than=timedelta(0))


def read_lance(work: Path, version: int | None = None) -> list[int]:
    return ids(lance.dataset(f"{mirror(work)}/lance", version, storage_options=store_options()).to_table())


def write_iceberg(work: Path, number: int) -> None:
    if number == 0:
        catalog(work, "old").create_table("db.iceberg", row(0).schema, location=f"{source(work)}/iceberg")
    table = catalog(work, "old").load_table("db.iceberg")
    table.append(row(number))
    if number and number % COMPACT_EVERY == 0:
        replaced = [task.file.file_path for task in table.scan().plan_files()]
        table.overwrite(table.scan().to_arrow())
        for path in replaced:
            table.io.delete(path)


def read_iceberg(work: Path) -> list[int]:
    """Resolves the absolute paths in the mirror, as a bucket of the same name at another provider does."""
    new_input = iceberg_io.PyArrowFileIO.new_input

    def in_mirror(io: object, location: str) -> Any:
        return new_input(io, location.replace(source(work), mirror(work)))

    directory = f"{mirror(work)}/iceberg/metadata"
    files = file_system().get_file_info(arrow_fs.FileSelector(directory.partition("://")[2]))
    newest = max(file.base_name for file in files if file.base_name.endswith(".metadata.json"))
    with patch.object(iceberg_io.PyArrowFileIO, "new_input", in_mirror):
        return ids(
            iceberg_table.StaticTable.from_metadata(f"{directory}/{newest}", iceberg_options()).scan().to_arrow()
        )


def typed_rows(numbers: list[int]) -> Any:
    """With a partition value that Avro stores with a logical type."""
    price = arrow.array([Decimal("-1.50")] * len(numbers), arrow.decimal128(9, 2))
    return arrow.table({"id": numbers, "price": price})


def delete_position(table: Any, position: int) -> None:
    """Commits a position delete for the largest data file. pyiceberg reads these, but has no call to write one."""
    data = max((task.file for task in table.scan().plan_files()), key=lambda file: file.record_count)
    columns = [("file_path", arrow.string(), PATH_FIELD), ("pos", arrow.int64(), POSITION_FIELD)]
    schema = arrow.schema(arrow.field(name, kind, False, {"PARQUET:field_id": str(at)}) for name, kind, at in columns)
    output = table.io.new_output(f"{table.location()}/data/{uuid.uuid4()}-deletes.parquet")
    with output.create() as stream:
        rows = arrow.table([[data.file_path], [position]], schema=schema)
        parquet.write_table(rows, stream, compression=["zstd", "snappy", "gzip"][position % 3])
    bounds = {PATH_FIELD: data.file_path.encode()}
    file = iceberg_manifest.DataFile.from_args(
        content=iceberg_manifest.DataFileContent.POSITION_DELETES,
        file_path=output.location,
        file_format=iceberg_manifest.FileFormat.PARQUET,
        partition=data.partition,
        record_count=1,
        file_size_in_bytes=len(output),
        lower_bounds=bounds,
        upper_bounds=bounds,
    )
    file.spec_id = data.spec_id
    with (
        patch.object(iceberg_manifest.ManifestWriterV2, "content", lambda _: iceberg_manifest.ManifestContent.DELETES),
        table.transaction() as transaction,
        transaction.update_snapshot().fast_append() as commit,
    ):
        commit.append_data_file(file)


def write_resting_tables(work: Path) -> None:
    """Iceberg tables of both formats that name their place in another spelling."""
    place = source(work).replace("s3://", "s3a://").replace("file://", "file:")
    for name, version, codec in [("first", "1", "gzip"), ("deletes", "2", "zstd")]:
        properties = {"format-version": version, "write.avro.compression-codec": codec}
        table = catalog(work, "old").create_table(
            f"db.{name}", typed_rows([0]).schema, location=f"{place}/{name}", properties=properties
        )
        table.update_spec().add_identity("price").commit()
        table.append(typed_rows([0, 1, 2, 3]))
        table.append(typed_rows([4]))
    for position in range(3):
        delete_position(table, position)
    assert ids(table.scan().to_arrow()) == [3, 4]


def history(table: Any) -> dict[int, list[int] | None]:
    """The rows of the latest snapshots; None where files have been vacuumed."""

    def at(snapshot: int) -> list[int] | None:
        try:
            return ids(table.scan(snapshot_id=snapshot).to_arrow())
        except FileNotFoundError:
            return None

    return {snapshot.snapshot_id: at(snapshot.snapshot_id) for snapshot in table.snapshots()[-5:]}


def check_without_source(work: Path, tables: list[dict[str, str]], rows: dict[str, int]) -> None:
    """Deletes the source. Each table must then take an append, and still show its earlier states."""
    old = {name: catalog(work, "old").load_table(f"db.{name}") for name in ["deletes", "first", "iceberg"]}
    assert [table["path"] for table in tables] == list(old), tables
    histories = {name: history(table) for name, table in old.items()}
    file_system().delete_dir(source(work).partition("://")[2])
    for relocated in tables:
        name = relocated["path"]
        assert old[name].metadata_location.endswith(relocated["from"]), relocated
        table = catalog(work, "new").register_table(f"db.{name}", relocated["metadata"])
        assert history(table) == histories[name], name
        for manifest in table.current_snapshot().manifests(table.io):
            assert len(table.io.new_input(manifest.manifest_path)) == manifest.manifest_length
            for entry in manifest.fetch_manifest_entry(table.io):
                assert len(table.io.new_input(entry.data_file.file_path)) == entry.data_file.file_size_in_bytes
        before = list(range(rows[name])) if name in rows else ids(table.scan().to_arrow())
        table.append(row(-1) if name in rows else typed_rows([-1]))
        assert ids(table.scan().to_arrow()) == [-1, *before], name

    delta, options = f"{mirror(work)}/delta", store_options()
    deltalake.write_deltalake(delta, row(-1), mode="append", storage_options=options)
    appended = lance.write_dataset(row(-1), f"{mirror(work)}/lance", mode="append", storage_options=options)
    for name, read, version in [
        ("delta", read_delta, deltalake.DeltaTable(delta, storage_options=options).version()),
        ("lance", read_lance, appended.version),
    ]:
        assert read(work) == list(range(-1, rows[name])), name
        assert read(work, version - 1) == list(range(rows[name])), name
    print("without the source, every table has its rows and its history, and takes an append")


Writer = Callable[[Path, int], None]
Reader = Callable[[Path], list[int]]
FORMATS: dict[str, tuple[Writer, Reader]] = {
    "delta": (write_delta, read_delta),
    "iceberg": (write_iceberg, read_iceberg),
    "lance": (write_lance, read_lance),
}


def keep_writing(name: str, write: Writer, work: Path) -> int:
    """Returns the number of rows."""
    (work / f"{write.__name__}.started").touch()
    rows = 1
    while not (work / "stop-writing").exists():
        if rows % AWAIT_MIRROR_EVERY or (work / f"{name}.saw.{rows}").exists():
            write(work, rows)
            rows += 1
        time.sleep(1)
    return rows


def keep_reading(name: str, read: Reader, work: Path) -> tuple[list[int], list[str]]:
    """Returns the number of rows of each good read, and the faults."""
    (work / f"{read.__name__}.started").touch()
    counts: list[int] = []
    faults = []
    while not (work / "stop-reading").exists():
        try:
            found = read(work)
        except Exception as error:
            faults.append(repr(error))
        else:
            if found == list(range(len(found))) and len(found) >= max(counts, default=1):
                counts.append(len(found))
                (work / f"{name}.saw.{len(found)}").touch()
            else:
                faults.append(f"read the rows {found} after {counts[-1:]}")
        time.sleep(0.1)
    return counts, faults


class Fleet:
    """A hub and two agents in one process."""

    def __init__(self, work: Path) -> None:
        self.work, self.program = work, os.environ["FLUVIAL_BIN"]
        self.environment = {**os.environ, "FLUVIAL_KUBECONFIG": f"{work}/fleet/kubeconfig"}
        self.address = free_address()
        self.start()

    def start(self) -> None:
        options = ["--data-dir", f"{self.work}/fleet", "--hubs", "1", "--members", "a,b", "--listen", self.address]
        log = self.work / "up.log"
        with log.open("a") as errors:
            self.process = subprocess.Popen(
                [self.program, "up", *options], env=self.environment, stdout=subprocess.PIPE, stderr=errors, text=True
            )
        assert any("kubeconfig" in line for line in self.process.stdout or []), log.read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def run(self, command: str, stdin: str = "") -> str:
        arguments = [self.program, *command.split()]
        done = subprocess.run(arguments, env=self.environment, input=stdin, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, f"fluvial {command}: {done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def query(self, sql: str) -> list[dict[str, Any]]:
        """Returns the rows, without the warnings that follow them."""
        return list(json.JSONDecoder().raw_decode(self.run("query -o json", sql).lstrip())[0])


def follow(fleet: Fleet, work: Path) -> None:
    for write, _ in FORMATS.values():
        write(work, 0)
    write_resting_tables(work)
    if not endpoint():
        (work / "source/other").mkdir()
        for number in range(OTHER_FILES):
            (work / f"source/other/{number}").write_text(str(number))
    spec = {"from": "*", "to": "*", "bandwidthBytesPerSecond": LINK_BYTES_PER_SECOND}
    link = {"apiVersion": "fluvial.io/v1alpha1", "kind": "Link", "metadata": {"name": "slow"}, "spec": spec}
    fleet.run("apply -f -", json.dumps(link))
    fleet.run(f"dataset create lake --source {source(work)} {flags()} --cluster a --wait")
    fleet.run(f"storage create new --cluster b --uri {storage(work)} {flags()}")
    plan = fleet.run("sync lake --to new --dry-run")
    assert "link slow" in plan, plan
    # In a folder, the watch causes the passes.
    interval = "1s" if endpoint() else "10m"
    fleet.run(f"sync lake --to new --follow --interval {interval} --max-delete 100000 --name follower --wait")


def let_follow(work: Path, seconds: float) -> None:
    """Waits that long, and until each table has reached a new state in the mirror."""

    def rows(name: str) -> int:
        return max((int(file.suffix[1:]) for file in work.glob(f"{name}.saw.*")), default=1)

    before = {name: rows(name) for name in FORMATS}
    time.sleep(seconds)
    deadline = time.monotonic() + 300
    while stuck := [name for name in FORMATS if rows(name) == before[name]]:
        assert time.monotonic() < deadline, f"the mirror has not followed {stuck}"
        time.sleep(0.1)


def check(fleet: Fleet, work: Path, seconds: float, kills: int) -> bool:
    with ProcessPoolExecutor(2 * len(FORMATS), multiprocessing.get_context("spawn")) as pool:
        try:
            writers = {name: pool.submit(keep_writing, name, write, work) for name, (write, _) in FORMATS.items()}
            readers = {name: pool.submit(keep_reading, name, read, work) for name, (_, read) in FORMATS.items()}
            # A process that dies ends every future.
            while len(list(work.glob("*.started"))) < 2 * len(FORMATS) and not readers["delta"].done():
                time.sleep(0.1)
            for _ in range(kills):
                let_follow(work, seconds / (kills + 1))
                fleet.kill()
                fleet.start()
            let_follow(work, seconds / (kills + 1))
            (work / "stop-writing").touch()
            rows = {name: writer.result() for name, writer in writers.items()}
            cutover = fleet.run("cutover lake --to new --max-delete 100000 --relocate-tables --name switch")
        finally:
            (work / "stop-writing").touch()
            (work / "stop-reading").touch()
    print(cutover)
    is_right = True
    for name, (_, read) in FORMATS.items():
        (counts, faults), final = readers[name].result(), read(work)
        print(f"{name}: {len(counts)} reads of {len(set(counts))} states, {len(final)} of {rows[name]} rows at the end")
        print(f"{name}: {len(faults)} faults", *faults[:5], sep="\n  ")
        is_right &= not faults and final == list(range(rows[name]))
    check_without_source(work, json.loads(fleet.run("get datamigrate switch -o json"))["status"]["tables"], rows)
    return is_right


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=120, help="the least time to write the tables")
    parser.add_argument("--kills", type=int, default=3, help="how often the agent is killed meanwhile")
    parser.add_argument("--only", choices=["folders", "buckets"], help="where the tables are; by default both in turn")
    arguments = parser.parse_args()
    for place in [arguments.only] if arguments.only else ["folders", "buckets"]:
        with (
            tempfile.TemporaryDirectory() as directory,
            minio(Path(directory)) if place == "buckets" else nullcontext(),
        ):
            work = Path(directory)
            fleet = Fleet(work)
            try:
                follow(fleet, work)
                if not check(fleet, work, arguments.seconds, arguments.kills):
                    return 1
            finally:
                fleet.kill()
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
