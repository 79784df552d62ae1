"""OpenLineage's clients and dbt report their runs, each set up with the lines of the manual."""

import os
import re
import shlex
import subprocess
import sys
import uuid
from pathlib import Path

import pytest
import yaml
from support import cli, unique, until

pytestmark = pytest.mark.large_client

GUIDE = (Path(__file__).parents[3] / "docs/guides/versions.md").read_text()
PYTHON_REPORT = """if True:
    import datetime, sys
    from openlineage.client import OpenLineageClient
    from openlineage.client.event_v2 import InputDataset, Job, OutputDataset, Run, RunEvent, RunState
    from openlineage.client.facet_v2 import symlinks_dataset as symlinks

    state, run, namespace, job, read, written, warehouse, table = sys.argv[1:]
    facets = {"symlinks": symlinks.SymlinksDatasetFacet([symlinks.Identifier(warehouse, table, "TABLE")])}
    event = RunEvent(
        eventType=RunState(state),
        eventTime=datetime.datetime.now(datetime.UTC).isoformat(),
        run=Run(run),
        job=Job(namespace, job),
        inputs=[InputDataset("file", read)],
        outputs=[OutputDataset("file", written, facets=facets)],
    )
    OpenLineageClient().emit(event)
"""


def example(text):
    """The manual's code block that contains `text`."""
    [block] = [block for block in re.findall(r"```\w+\n(.*?)```", GUIDE, re.DOTALL) if text in block]
    return block


@pytest.fixture
def shell(client, tmp_path):
    """Runs a script in a directory with the manual's `openlineage.yml`, for a user who may edit the namespace."""
    user = unique("scheduler")
    kubeconfig = client.create_user(user, tmp_path / user, token=True)
    token = yaml.safe_load(kubeconfig.read_text())["users"][0]["user"]["token"]
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"}
    subjects = [{"kind": "User", "name": user}]
    client.apply({"kind": "RoleBinding", "metadata": {"name": user}, "roleRef": role, "subjects": subjects})
    (tmp_path / "ca.pem").write_bytes(client._hub.config.authority())
    config = example("transport:").replace("https://hub.example.com:7441", client.server).replace("TOKEN", token)
    (tmp_path / "openlineage.yml").write_text(config)
    environment = os.environ | {"DO_NOT_TRACK": "1", "no_proxy": "*"}
    return lambda script: subprocess.run(["sh", "-ec", script], cwd=tmp_path, env=environment, check=True, timeout=240)


@pytest.fixture
def orders(client, tmp_path):
    (tmp_path / "orders").mkdir()
    return client.create_dataset("orders", tmp_path / "orders")


def java_setup():
    settings = subprocess.run(["java", "-XshowSettings:properties", "-version"], capture_output=True, text=True)
    [home] = re.findall(r"java\.home = (.*)", settings.stderr)
    return f"JAVA_HOME={shlex.quote(home)}\n{example('keytool')}"


@pytest.mark.parametrize("language", ["python", "java"])
def test_a_client_names_an_input_by_its_place_and_an_output_by_a_symlink(
    client, shell, dataset, source, orders, language
):
    orders.set_table_names("hive://metastore:9083/shop.orders")
    program = ["openlineage-java"] if language == "java" else [sys.executable, "-c", PYTHON_REPORT]
    run = [str(uuid.uuid4()), client.namespace, "daily", f"{source}/tr%61in/", "/mounted/elsewhere"]
    start, end = (
        shlex.join([*program, state, *run, "hive://metastore:9083", "SHOP.ORDERS"]) for state in ("START", "COMPLETE")
    )
    shell("\n".join([java_setup() if language == "java" else "", start, "echo rows > orders/part-0", end]))
    [job] = until(lambda: orders.lineage().upstream)
    assert (job.name, job.inputs, job.outputs, job.other_inputs) == ("daily", ["numbers@1"], ["orders@2"], [])


def dbt_project(directory, database, model):
    """Writes a project whose one model, `orders`, reads the source `raw.numbers` from a file."""
    location = f"read_csv('{directory}/source/train/numbers.txt', header=false)"
    source = {"name": "raw", "tables": [{"name": "numbers", "meta": {"external_location": location}}]}
    files = {
        "dbt_project.yml": {"name": "shop", "profile": "shop"},
        "profiles.yml": {"shop": {"target": "dev", "outputs": {"dev": {"type": "duckdb", "path": str(database)}}}},
        "models/sources.yml": {"sources": [source]},
    }
    (directory / "models").mkdir()
    for name, content in files.items():
        (directory / name).write_text(yaml.safe_dump(content))
    (directory / "models/orders.sql").write_text(
        "{{ config(" + model + ") }} select * from {{ source('raw', 'numbers') }}"
    )


def test_dbt_writes_a_table_whose_name_a_dataset_has(fleet, client, shell, dataset, orders, tmp_path):
    dbt_project(tmp_path, "shop.duckdb", "materialized='external', location='orders/orders.parquet'")
    dataset.set_table_names("duckdb://shop.duckdb/shop.raw.numbers")
    annotate, run = example("dbt-ol run").splitlines()
    cli("--kubeconfig", fleet.kubeconfig, *annotate.split()[1:], "--namespace", client.namespace)
    shell(run.replace("default", client.namespace))
    [job] = until(lambda: orders.lineage().upstream)
    assert (job.inputs, job.outputs) == (["numbers@1"], ["orders@2"])
    assert job.name.endswith("shop.orders")


def test_dbt_writes_a_database_that_lies_in_a_dataset(shell, source, orders, tmp_path):
    dbt_project(tmp_path, tmp_path / "orders/shop.duckdb", "materialized='table'")
    shell("dbt-ol run")
    [job] = until(lambda: orders.lineage().upstream)
    assert job.name.endswith("shop.orders")
