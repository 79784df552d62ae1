"""`Client.record` puts a block of code into the lineage."""

import asyncio
import multiprocessing
from concurrent.futures import ThreadPoolExecutor

import pandas as pd
import pyarrow.parquet as pq
import pytest
from support import needs_root, s3fs, unique, until

import fluvial
from fluvial._openlineage import identify

pytestmark = pytest.mark.filterwarnings("error::fluvial.FluvialWarning")
FRAME = pd.DataFrame({"km": [1, 4, 9]})


@pytest.fixture
def models(client, tmp_path):
    return client.create_dataset("models", tmp_path / "models", writable=True)


@pytest.fixture
def table(client, tmp_path):
    def create(name, **options):
        (tmp_path / name).mkdir()
        FRAME.to_parquet(tmp_path / name / "t.parquet")
        return client.create_dataset(name, tmp_path / name, **options)

    return create


def maker(dataset):
    [job] = dataset.lineage(dataset.refresh().version_number).upstream
    return job


# Promise: python/recorded-run
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_every_way_to_read_is_noted(client, models, table):
    read = {name: table(name) for name in ("pandas", "arrow", "thread", "child", "real", "pinned")}
    unread = table("unread")
    unread.read_bytes("t.parquet")
    with client.record("train") as run, ThreadPoolExecutor(1) as thread:
        pd.read_parquet(f"fluvial://{client.namespace}/pandas/t.parquet")
        pq.read_table(read["arrow"].fs_path(), filesystem=read["arrow"].fs)
        child = multiprocessing.get_context("fork").Process(target=read["child"].read_bytes, args=["t.parquet"])
        child.start()
        child.join()
        thread.submit(read["thread"].read_bytes, "t.parquet").result()
        with read["real"].as_file(""):
            read["pinned"].at(1).read_bytes("t.parquet")
        assert unread.ls() and not unread.fs.exists(unread.url("typo"))
        FRAME.to_parquet(models.url("model.parquet"))
        pd.read_parquet(models.url("model.parquet"))
    job = maker(models)
    assert (job.name, job.reported, job.failed) == ("train", True, False)
    assert sorted(job.inputs) == sorted(f"{name}@1" for name in read)
    assert job.outputs == [f"models@{models.version_number}"] and models.files == 1
    assert sorted(run.inputs) == sorted(f"{client.namespace}/{name}@1" for name in read)
    assert run.outputs == [f"{client.namespace}/models"]
    assert read["pandas"].lineage().downstream == [job]
    with pytest.raises(ValueError, match="has ended"):
        run.add_input(unread)


# Promise: python/recorded-run
def test_the_versions_are_those_that_were_read(client, models, dataset, source, table):
    fresh = table("fresh", writable=True)
    fresh.write_bytes("unscanned", b"")
    with client.record("train"):
        fresh.read_bytes("unscanned")
        for text in ("second", "third"):
            dataset.read_bytes("readme")
            (source / "readme").write_text(text)
            dataset.rescan()
        models.write_bytes("model", b"")
    assert sorted(maker(models).inputs) == ["fresh@2", "numbers@1", "numbers@2"]


def test_a_shared_dataset_and_another_fleet(fleet, client, models, table, proxy, source):
    client.create_namespace(other := unique("other"))
    shared = client.create_dataset("shared", source, namespace=other)
    near = table("near")
    table("twin")
    with fluvial.LocalFleet(default=False) as far, far.client(client.namespace) as stranger:
        stranger.create_namespace(client.namespace)
        twin = stranger.create_dataset("twin", source)
        with client.record("train"):
            twin.read_bytes("readme")
            shared.read_bytes("readme")
            fluvial.FluvialFileSystem(fleet.kubeconfig, server=proxy.url).cat_file(near.url("t.parquet"))
            models.write_bytes("model", b"")
    assert sorted(maker(models).inputs) == ["near@1", f"{other}/shared@1"]


def test_inputs_and_outputs_are_added_by_hand(client, dataset, table, s3, tmp_path):
    url = f"s3://bucket/{client.namespace}"
    s3fs(s3).pipe(f"{url}/old", b"")
    bucket = client.create_dataset("bucket", url, options=s3)
    table("folder")
    with pytest.warns(fluvial.FluvialWarning):
        table("tagged").tag("v1", allow_loss=True)
    with client.record("export") as run:
        run.add_input(dataset, "tagged@v1", tmp_path / "folder", "postgres://ada:secret@db:5432/shop.public.orders")
        s3fs(s3).pipe(f"{url}/new", b"")
        run.add_output(bucket)
    job = maker(bucket)
    assert (sorted(job.inputs), job.outputs) == (["folder@1", "numbers@1", "tagged@1"], ["bucket@2"])
    assert job.other_inputs == run.unmatched == ["postgres://db:5432/shop.public.orders"]

    with client.record("again") as run:
        s3fs(s3).pipe(f"{url}/part/newer", b"")
        run.add_output(f"{url}/part")
    until(lambda: [job for job in bucket.lineage().upstream if (job.name, job.outputs) == ("again", ["bucket@3"])])


# A read through a mount that follows the dataset counts as the version that the process last learned of, at most five
# seconds earlier. One through a writable mount counts as the version of the last scan, and one through a volume without
# a version as the version at the start of the block. Blocks that overlap in one process each note all accesses.
@needs_root
def test_reads_and_writes_that_go_through_mounts_are_noted(client, dataset, models, tmp_path):
    with dataset.mount(tmp_path / "in"), models.mount(tmp_path / "out"):
        with client.record("train"):
            models.write_bytes("model", dataset.read_bytes("readme"))
            models.read_bytes("model")
        assert maker(models).inputs == ["numbers@1"] and models.files == 1


# An exception marks the job as failed, and reaches the caller even if the hub cannot be told.
def test_an_exception_marks_the_job_as_failed(client, dataset, models):
    with pytest.raises(KeyError), client.record("train"):
        models.write_bytes("checkpoint", dataset.read_bytes("readme"))
        raise KeyError
    assert maker(models).failed


def test_a_failure_to_report_does_not_hide_the_exception(client, models, monkeypatch, caplog):
    def unavailable(*_, **__):
        raise fluvial.Unavailable("the hub is away")

    with pytest.raises(KeyError), client.record("writes-nothing"):
        raise KeyError
    with pytest.raises(KeyError), monkeypatch.context() as patch, client.record("train"):
        models.write_bytes("checkpoint", b"")
        patch.setattr(client._hub, "send", unavailable)
        raise KeyError
    assert "the hub is away" in caplog.text


def test_a_run_without_an_output_is_not_recorded(client, dataset, models):
    with pytest.warns(fluvial.FluvialWarning, match="not recorded") as warned, client.record("look"):
        dataset.read_bytes("readme")
        with pytest.raises(KeyError), models.fs.transaction:
            models.write_bytes("discarded", b"")
            raise KeyError
        with pytest.raises(OSError, match="writable"):
            dataset.write_bytes("refused", b"")
    # The collector may warn of what other tests have left open.
    assert [one.filename for one in warned if one.category is not ResourceWarning] == [__file__]
    assert dataset.lineage().downstream == []


def test_a_reader_may_not_claim_an_output(client, dataset, tmp_path):
    kubeconfig = client.create_user(client.namespace, tmp_path / "kubeconfig")
    dataset.share(client.namespace)
    guest = fluvial.Client(kubeconfig, namespace=client.namespace)
    with guest, pytest.raises(fluvial.Forbidden), guest.record("claim") as run:
        run.add_output("numbers")
    assert dataset.lineage().upstream == []


def test_async_client(client, dataset, models):
    async def main():
        async with fluvial.AsyncClient(namespace=client.namespace) as hub, hub.record("train"):
            data = await (await hub.get_dataset("numbers")).read_bytes("readme")
            await (await hub.get_dataset("models")).write_bytes("model", data)

    asyncio.run(main())
    assert maker(models).inputs == ["numbers@1"]


def test_what_is_added_gets_its_name_in_openlineage():
    for given, expected in {
        "trips@v1": ("own", "trips", "v1"),
        "fluvial://lab/trips@2/a/b": ("lab", "trips", "2"),
        "/data/a b#1": ("file", "/data/a b#1"),
        "s3://bucket": ("s3://bucket", "/"),
        "https://ada:secret@example.com/a/b?token=secret": ("https://example.com", "a/b"),
        "abfss://box@account.dfs.core.windows.net/a": ("abfss://box@account.dfs.core.windows.net", "a"),
    }.items():
        assert identify(given, "own") == expected
    for wrong in ("", "fluvial://trips", "trips@"):
        with pytest.raises(ValueError):
            identify(wrong, "own")
