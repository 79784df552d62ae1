"""Query engines read a dataset from the agent's S3 endpoint, with the settings that `fluvial dataset s3` prints."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pyarrow as pa
import pyarrow.dataset as ds
import pytest
from support import cli

ROWS = 120_000
CITIES = ["New York", "a+b&c=d", "x/y"]
EXPECTED = [{"city": city, "total": sum(range(first, ROWS, 3))} for first, city in enumerate(CITIES)]
QUERY = "select city, cast(sum(id) as bigint) as total from {} group by city order by city"


@pytest.fixture(scope="module")
def settings(fleet, tmp_path_factory):
    """Registers Parquet files in Hive partitions, and returns a function from a format to their settings."""
    source = tmp_path_factory.mktemp("rides")
    table = pa.table({"id": range(ROWS), "city": CITIES * (ROWS // 3)})
    ds.write_dataset(
        table, source, format="parquet", partitioning=["city"], partitioning_flavor="hive", max_rows_per_group=10_000
    )
    (source / "_SUCCESS").touch()
    fleet.client().create_dataset("rides", source)
    return lambda format: cli("--kubeconfig", fleet.kubeconfig, "dataset", "s3", "rides", "--format", format)


def test_polars(settings):
    script = """if True:
        import polars
        rides = polars.scan_parquet("s3://default/rides/**/*.parquet", hive_partitioning=True)
        print(rides.group_by("city").agg(total=polars.sum("id")).sort("city").collect().write_json())
    """
    output = subprocess.check_output(["sh", "-c", f'{settings("env")}\nexec "$@"', "sh", sys.executable, "-c", script])
    assert json.loads(output) == EXPECTED


@pytest.mark.large_client
def test_duckdb(settings):
    [httpfs] = Path(shutil.which("duckdb")).resolve().parent.parent.glob("duckdb/**/httpfs.duckdb_extension")
    query = QUERY.format("'s3://default/rides/**/*.parquet'")
    script = f".output /dev/null\nLOAD '{httpfs}';\n{settings('duckdb')}.output\n{query};"
    # Only DuckDB's own builds of extensions are signed, not conda-forge's.
    output = subprocess.check_output(["duckdb", "-unsigned", "-bail", "-json"], input=script, text=True)
    assert json.loads(output) == EXPECTED


@pytest.mark.large_client
def test_spark(settings, tmp_path):
    (tmp_path / "spark-defaults.conf").write_text(settings("spark"))
    output = subprocess.check_output(
        ["spark", "spark-defaults.conf", QUERY.format("parquet.`s3a://default/rides`")],
        cwd=tmp_path,
        env=os.environ | {"JDK_JAVA_OPTIONS": "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED"},
    )
    assert [json.loads(line) for line in output.splitlines()] == EXPECTED
