"""One version of a dataset, by every way that the SDK has."""

import errno
import pickle
from datetime import UTC, date, datetime, timedelta, timezone
from functools import partial

import fsspec
import pandas as pd
import pytest
from support import cli, needs_root, until

import fluvial
from fluvial import _host


@pytest.fixture
def old(dataset, storage, source):
    """Version 1, tagged and kept, while the dataset has moved on."""
    dataset.sync(storage).run().wait()
    assert dataset.tag("v1").kept_in == [storage.name]
    (source / "readme").write_text("changed")
    (source / "new").touch()
    dataset.sync(storage).run().wait()
    return dataset.refresh().at("v1")


# The routes of versions are below `/apis/data.fluid.io/v1alpha1/namespaces/NS/datasets/NAME`. `GET` needs the
# permission `get` on the dataset, and the others need `update`.
# `GET versions?version=` gives the history or one version; for a time, `selection` explains the choice.
# `DELETE versions?path=&dryRun=` erases a path, names the versions that had it, and needs `delete` on
# `datasets/copies`. `PUT tags?tag=&version=&force=` and `DELETE tags?tag=` give the version, with the Storages that
# keep it (`keptIn`) or a `warning`. `PUT rollback?version=` and `DELETE rollback` give the version that is now current.
# `GET about?version=&since=&wait=` gives the owner, the readers, the tables and the README, and with `since` the
# changed columns. `GET lineage?version=` gives the jobs that made the version (`upstream`) and those that read it
# (`downstream`).
def test_every_way_to_name_a_version_reads_it(client, dataset, old, tmp_path):
    assert [(one.number, one.tags, one.current) for one in dataset.versions()] == [(1, ["v1"], False), (2, [], True)]
    assert (old.version_number, old.files, old.ls()) == (1, 2, ["readme", "train"])
    assert pickle.loads(pickle.dumps(old)).read_bytes("readme") == b"hello"
    assert client.get_dataset("numbers@1").version == old.version
    url, fs = dataset.url("readme"), dataset.fs
    for ref in (1, "v1", old.version[:20]):
        assert fs.cat(dataset.url("readme", version=ref)) == b"hello"
        for name in ("version", "root", "version_id"):
            assert list(pd.read_csv(url, storage_options={name: ref})) == ["hello"]
            assert fs.open(url, **{name: ref}).read() == fs.cat(url, **{name: ref}) == b"hello"
    assert fs.glob(dataset.url("n*"), version=1) == [] and not fs.exists(dataset.url("new"), version=1)
    assert old.s3().url.endswith("/numbers@1") and dataset.read_bytes("readme") == b"changed"
    cli("dataset", "cp", "numbers@v1:readme", tmp_path / "copy", "-n", client.namespace)
    assert (tmp_path / "copy").read_text() == "hello"
    secrets = cli("dataset", "s3", "numbers", "numbers@v1", "--format", "duckdb", "-n", client.namespace)
    assert all(f"SCOPE 's3://{client.namespace}/{name}/'" in secrets for name in ("numbers", "numbers@v1"))

    dataset.patch({"spec": {"accessModes": ["ReadWriteMany"]}}).wait()
    assert dataset.rollback("v1").read_bytes("readme") == b"hello"
    with pytest.raises(OSError, match="rolled back") as caught:
        dataset.write_bytes("readme", b"")
    assert caught.value.errno == errno.EROFS
    assert dataset.release().read_bytes("readme") == b"changed"
    with pytest.raises(fluvial.NoSuchVersion):
        dataset.untag("v1").at("v1")


def test_a_datetime_names_the_version_of_its_time(dataset, storage, source):
    dataset.sync(storage).run().wait()
    first = dataset.tag("v1")
    # The hub keeps whole seconds.
    until(lambda: datetime.now(UTC) > first.time + timedelta(seconds=1))
    then = datetime.now(UTC)
    until(lambda: datetime.now(UTC) > then + timedelta(seconds=1))
    (source / "readme").write_text("changed")
    dataset.sync(storage).run().wait()
    tokyo = timezone(timedelta(hours=9))
    for time in (then, then.astimezone(tokyo), then.replace(tzinfo=None), pd.Timestamp(then), first.time):
        assert dataset.at(time).version_number == 1
        assert [one["path"] for one in dataset.diff(time)] == ["readme"]
        assert list(pd.read_csv(dataset.url("readme", version=time))) == ["hello"]
        assert dataset.fs.cat(dataset.url("readme"), version=time) == b"hello"
    assert dataset.tag("then", then).number == 1
    with pytest.raises(fluvial.NoSuchVersion, match="2020-02-03"):
        dataset.at(date(2020, 2, 3))


# A read fails with 404 if there is no such version, with 409 (`SourceChanged`) if the source no longer has the file as
# it was, and with 410 (`VersionGone`) if no copy has the version either. Retrying does not help, but the version can
# still be listed and compared.
def test_nothing_falls_back_to_the_newest_data(dataset, source):
    with pytest.raises(fluvial.Conflict, match="nothing would keep"):
        dataset.tag("v1")
    with pytest.warns(fluvial.FluvialWarning):
        dataset.tag("v1", allow_loss=True)
    (source / "readme").write_text("changed")
    with pytest.raises(fluvial.SourceChanged, match=r"rescan\(\)"):
        dataset.read_bytes("readme")
    with pytest.raises(fluvial.VersionGone):
        dataset.rescan().at("v1").read_bytes("readme")
    for call in (dataset.fs.open, dataset.fs.glob, dataset.fs.exists, pd.read_parquet):
        with pytest.raises(fluvial.NoSuchVersion, match="typo"):
            call(dataset.url("readme", version="typo"))
    for call in (fsspec.open, dataset.fs.open, dataset.fs.cat, dataset.fs.ls):
        with pytest.raises(TypeError, match="revision"):
            call(dataset.url("readme"), revision="v1")
    with pytest.raises(ValueError, match="leave out one"):
        dataset.fs.open(dataset.url("readme", version=1), version=2)
    with pytest.raises(ValueError, match="all versions"):
        dataset.at(1).delete()


@needs_root
def test_reads_use_only_mounts_of_their_version(dataset, old, tmp_path):
    for mounted, other in [(old, dataset), (dataset, old), (dataset.at(2), dataset)]:
        with mounted.mount(tmp_path / "mount") as path:
            with mounted.as_file("readme") as own, other.as_file("readme") as foreign:
                assert path == mounted.path() != foreign.parent
                assert (own.parent == path) == bool(mounted.pinned)
            assert (old.read_bytes("readme"), dataset.read_bytes("readme")) == (b"hello", b"changed")


def test_a_pod_uses_only_the_volume_of_the_version(monkeypatch):
    table = [f"1 0 0:1 / /{at} ro - fuse.fluvial n/d@{uid} ro" for at, uid in [("now", "a"), ("old", "v1@b")]]
    monkeypatch.setattr(_host, "_mount_table", lambda: "\n".join(table))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "localhost")
    assert [str(_host.volume("n", "d", ref)) for ref in (None, "v1", "v2")] == ["/now", "/old", "None"]


def test_caches_have_true_figures(dataset, old):
    dataset.preload("train", cluster="a").run().wait()
    assert [dataset.caches()["a"][name] for name in ("cachedBytes", "totalBytes")] == [6, 13]
    old.preload("readme", cluster="b").run().wait()
    assert old.caches()["b"]["cachedBytes"] == 5
    old.place("b").wait(timeout=90)
    assert old.caches()["b"]["cachedFraction"] == 1


@pytest.mark.filterwarnings("ignore::fluvial.FluvialWarning")
@pytest.mark.parametrize("moves", [False, True])
def test_the_tag_of_a_last_copy_goes_only_with_consent(client, dataset, source, moves):
    dataset.tag("v1", allow_loss=True)
    placement = client.create_placement("keep", datasets="numbers@v1", clusters="a").wait(timeout=90)
    (source / "readme").write_text("changed")
    dataset.rescan()
    placement.delete()
    until(lambda: dataset.refresh().status["versions"][0].get("onlyCached"))
    until(lambda: not dataset.refresh().status.get("placedVersions"))
    remove = partial(dataset.tag, "v1", 2, force=True) if moves else partial(dataset.untag, "v1")
    with pytest.raises(fluvial.ApiError, match=r"last copy.*allow_loss=True"):
        remove()
    remove(allow_loss=True)
    assert [one.number for one in dataset.versions() if one.tags] == ([2] if moves else [])


def test_copies_and_backups_are_of_the_version(client, old, tmp_path):
    name = client.namespace
    far = client.create_storage(name, tmp_path / "far", cluster="b")
    repository = client.create_repository(name, tmp_path / "repository", password="test", cluster="b")
    flow = old.migrate(far).sync(far, "plain").backup(repository).on("numbers")
    flow.restore(repository, directory=tmp_path / "far/restored", cluster="b").run().wait(timeout=200)
    assert [path.read_text() for path in (tmp_path / "far").rglob("readme")] == ["hello"] * 3


@needs_root
def test_a_job_reads_versions_and_leaves_its_lineage(client, dataset, old, tmp_path):
    models = client.create_dataset("models", tmp_path / "models", writable=True, description="Trained on numbers")
    (tmp_path / "models").chmod(0o777)
    volumes = {"/out": models, "/next": dataset.at(2)}
    run = old.process("cat /data/readme /next/readme > /out/model", volumes=volumes).run().wait(timeout=200)
    assert models.read_bytes("model") == b"hellochanged" and models.description == "Trained on numbers"
    [job] = models.lineage().upstream
    assert job.name == run.name and {"numbers@1", "numbers@2"} <= set(job.inputs)
    assert old.lineage().downstream == [job]
