"""The hub takes run events from OpenLineage's own client, as Airflow and Spark send them."""

import uuid
from contextlib import closing
from datetime import UTC, datetime

import pytest
import requests
import yaml
from openlineage.client import OpenLineageClient
from openlineage.client.event_v2 import InputDataset, Job, OutputDataset, Run, RunEvent, RunState
from openlineage.client.facet_v2 import nominal_time_run, schema_dataset
from openlineage.client.transport.http import HttpConfig, HttpTransport
from support import s3fs, unique, until

ORDERS = ("postgres://db.example.com:5432", "shop.public.orders")


class Scheduler:
    """A user with a token, whose program reports runs."""

    def __init__(self, client, directory, role=None, **config):
        self.user = unique("scheduler")
        kubeconfig = client.create_user(self.user, directory / self.user, token=True)
        token = yaml.safe_load(kubeconfig.read_text())["users"][0]["user"]["token"]
        if role:
            subjects = [{"kind": "User", "name": self.user}]
            role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role}
            client.apply(
                {"kind": "RoleBinding", "metadata": {"name": self.user}, "roleRef": role, "subjects": subjects}
            )
        (directory / "ca.crt").write_bytes(client._hub.config.authority())
        config |= {"url": client.server, "verify": str(directory / "ca.crt"), "timeout": 60}
        config.setdefault("auth", {"type": "api_key", "apiKey": token})
        self._transport = HttpTransport(HttpConfig.from_dict(config))
        self._transport.session.trust_env = False
        self._client = OpenLineageClient(transport=self._transport)

    def emit(self, state, run, name, inputs=(), outputs=()):
        now = datetime.now(UTC).isoformat()
        schema = schema_dataset.SchemaDatasetFacet(fields=[schema_dataset.SchemaDatasetFacetFields("km", "int")])
        event = RunEvent(
            eventType=state,
            eventTime=now,
            run=Run(run, facets={"nominalTime": nominal_time_run.NominalTimeRunFacet(now)}),
            job=Job("airflow", name),
            inputs=[InputDataset(*one) for one in inputs],
            outputs=[OutputDataset(*one, facets={"schema": schema}) for one in outputs],
        )
        self._client.emit(event)

    def close(self):
        self._transport.close()


def new_run():
    return str(uuid.uuid4())


@pytest.fixture
def scheduler(request, client, tmp_path):
    with closing(Scheduler(client, tmp_path, "edit", **getattr(request, "param", {}))) as scheduler:
        yield scheduler


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "features").mkdir()
    return tmp_path / "features"


@pytest.fixture
def features(client, folder):
    return client.create_dataset("features", folder)


def makers(dataset):
    return until(lambda: dataset.lineage().upstream)


@pytest.mark.parametrize("scheduler", [{}, {"compression": "gzip"}], indirect=True, ids=["plain", "gzip"])
def test_inputs_at_the_start_and_outputs_at_the_end(client, scheduler, dataset, source, features, folder):
    run = new_run()
    scheduler.emit(RunState.START, run, "daily.featurize", inputs=[("file", str(source)), ORDERS])
    (source / "readme").write_text("after the start")
    dataset.rescan()
    (folder / "part-0").write_text("features")
    scheduler.emit(RunState.RUNNING, run, "daily.featurize")
    scheduler.emit(RunState.COMPLETE, run, "daily.featurize", outputs=[("file", str(folder))])
    [job] = makers(features)
    assert (job.name, job.creator, job.reported, job.failed) == ("daily.featurize", scheduler.user, True, False)
    assert (job.inputs, job.outputs, job.other_inputs) == (["numbers@1"], ["features@2"], ["/".join(ORDERS)])
    assert dataset.lineage(1).downstream == [job]
    sql = "select distinct reported from lineage where namespace = ?"
    assert [row["reported"] for row in until(lambda: list(client.query(sql, client.namespace)))] == [True]


@pytest.mark.parametrize(
    ("scheme", "below"), [("s3", ""), ("s3", "/"), ("s3", "/year=2026/part-0.parquet"), ("s3a", "/year=2026")]
)
def test_a_key_in_a_bucket_names_the_dataset_around_it(client, scheduler, s3, scheme, below):
    def register(name):
        s3fs(s3).pipe(f"bucket/{client.namespace}/{name}/year=2025/part-0.parquet", b"")
        return client.create_dataset(name, f"s3://bucket/{client.namespace}/{name}", options=s3)

    def key(name):
        return f"{scheme}://bucket", f"{client.namespace}/{name}{below}"

    register("raw")
    register("raw-2")
    clean = register("clean")
    run = new_run()
    scheduler.emit(RunState.START, run, "clean", [key("raw-2"), key("raw-3")], [key("clean")])
    s3fs(s3).pipe(f"bucket/{client.namespace}/clean/year=2026/part-0.parquet", b"")
    scheduler.emit(RunState.COMPLETE, run, "clean", [key("raw-2"), key("raw-3")], [key("clean")])
    [job] = makers(clean)
    assert (job.inputs, job.outputs) == (["raw-2@1"], ["clean@2"])
    assert ["/raw-3" in one for one in job.other_inputs] == [True]


def test_a_repeated_event_is_recorded_once(scheduler, dataset, source, features, folder):
    ends = [("file", str(source / "train/numbers.txt"))], [("file", str(folder / "part-0"))]
    run = new_run()
    (folder / "part-0").write_text("features")
    for _ in range(2):
        scheduler.emit(RunState.COMPLETE, run, "first", *ends)
    makers(features)
    scheduler.emit(RunState.COMPLETE, run, "first", *ends)
    # A later run shows that the hub has dealt with the repetitions.
    (folder / "part-0").write_text("other features")
    scheduler.emit(RunState.FAIL, new_run(), "second", *ends)
    until(lambda: "second" in [job.name for job in features.lineage().upstream])
    jobs = sorted((job.name, job.failed, job.inputs, job.outputs) for job in features.lineage().upstream)
    assert jobs == [("first", False, ["numbers@1"], ["features@2"]), ("second", True, ["numbers@1"], ["features@3"])]


def test_a_lineage_says_what_it_lacks(scheduler, features, folder):
    (folder / "part-0").write_text("features")
    tables = [(ORDERS[0], f"table-{number}") for number in range(1001)]
    scheduler.emit(RunState.COMPLETE, new_run(), "join", tables, [("file", str(folder))])
    [job] = makers(features)
    assert (job.runs, len(job.other_inputs), job.omitted_inputs) == (1, 1000, 1)
    assert features.lineage().warnings == ["the record of job join lacks about 1 input"]


@pytest.mark.parametrize("by_name", [False, True])
def test_only_who_may_change_the_output_can_report_it(client, scheduler, features, folder, tmp_path, by_name):
    output = (f"fluvial://{client.namespace}", "features") if by_name else ("file", str(folder))
    (folder / "part-0").write_text("features")
    for options, status in [({"role": "view"}, 403), ({"auth": {"type": "api_key", "apiKey": "wrong"}}, 401)]:
        with closing(Scheduler(client, tmp_path, **options)) as other, pytest.raises(requests.HTTPError) as refused:
            other.emit(RunState.COMPLETE, new_run(), "refused", [ORDERS], [output])
        assert refused.value.response.status_code == status
    scheduler.emit(RunState.COMPLETE, new_run(), "allowed", [ORDERS], [output])
    assert [job.name for job in makers(features)] == ["allowed"]
