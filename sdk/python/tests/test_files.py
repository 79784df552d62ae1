import contextlib
import errno
import io
import mmap
import os
import pickle
import random
import shutil
import threading
from pathlib import Path

import fsspec
import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support import Files, Proxy, cli, needs_root, optional, s3fs, until

import fluvial
from fluvial._fs import agent, session, short_circuit
from fluvial._fs.file import LocalFile, MountedFile, RemoteFile
from fluvial._fs.view import Mounted, Version
from fluvial._kinds import MOUNT

ODD = ["a b", "ü日本", "100%25", "a+b=c&d", "#?", "it's", "[1]", "back\\slash", "line\nfeed", "~;,:@"]
LARGE = random.Random(0).randbytes(3 << 20)
FRAME = pd.DataFrame(np.random.default_rng(0).random((20_000, 24)), columns=[f"c{n}" for n in range(24)])


def connected(dataset):
    """Its own file system keeps every way to read, whichever a test cuts off."""
    dataset.read_bytes(dataset.ls()[0], 0, 1)
    return dataset


@pytest.fixture(scope="module")
def folder(fleet, tmp_path_factory):
    source = tmp_path_factory.mktemp("files")
    (source / "odd").mkdir()
    (source / "hollow").mkdir()
    for name in ODD:
        (source / "odd" / name).write_text(name)
    (source / "large").write_bytes(LARGE)
    (source / "empty").touch()
    (source / "links").mkdir()
    for name, target in {"file": "../large", "directory": "../odd", "dangling": "nothing"}.items():
        (source / "links" / name).symlink_to(target)
    return connected(fleet.client().create_dataset("folder", source))


@pytest.fixture(scope="module")
def bucket(fleet, s3):
    from safetensors.numpy import save

    files = {"table.parquet": FRAME.to_parquet(), "model.safetensors": save({"w": np.arange(500_000)})}
    s3fs(s3).pipe({f"bucket/files/{name}": data for name, data in files.items()})
    return connected(fleet.client().create_dataset("bucket", "s3://bucket/files", options=s3))


def cut_off(monkeypatch, *connectors):
    """Makes this process one on another machine, or behind a firewall."""

    def refuse(address):
        raise ConnectionRefusedError(address)

    monkeypatch.setattr(session, "_sessions", {})
    for name in connectors:
        monkeypatch.setattr(agent, name, refuse)


@pytest.fixture(params=[pytest.param("mount", marks=needs_root), "socket", "agent", "hub"])
def way(request, folder, monkeypatch, tmp_path):
    cut = {"agent": ["_connect_socket"], "hub": ["_connect_socket", "_connect_http"]}
    cut_off(monkeypatch, *cut.get(request.param, []))
    if request.param == "mount":
        with folder.mount(tmp_path / "my mount"):
            yield request.param
    else:
        yield request.param


def test_every_way_gives_the_same_files(fleet, folder, way, proxy, tmp_path):
    fs, top = fluvial.FluvialFileSystem(fleet.kubeconfig, server=proxy.url), "default/folder"
    assert "default" in fs.ls("", detail=False) and top in fs.ls("default", detail=False)
    assert folder.ls() == ["empty", "hollow", "large", "links", "odd"]
    assert folder.ls("hollow") == [] and folder.ls("large") == ["large"]
    assert fs.cat(f"{top}/odd/*") == {f"{top}/odd/{name}": name.encode() for name in ODD}
    assert [entry["type"] for entry in fs.ls(f"{top}/links")] == ["link", "link", "file"]
    assert fs.cat(f"{top}/links/file") == LARGE and fs.cat(f"{top}/links/directory/a b") == b"a b"
    assert fs.cat(f"{top}/empty") == fs.cat_file(f"{top}/empty", 0, 10) == b""
    for start, end in [(0, 1), (-8, None), (5, 5), (9, 2), (-9, -2), (len(LARGE) - 1, 2**40), (2**40, None)]:
        assert fs.cat_file(f"{top}/large", start, end) == LARGE[start:end]
    with fs.open(f"{top}/large") as file:
        assert isinstance(file, LocalFile if way in ("mount", "socket") else RemoteFile)
        parts = [file.read(5), *(bytes(file.read_buffer(size)) for size in (1 << 20, 7, 1 << 40, 1 << 20))]
        assert b"".join(parts) == LARGE and [len(part) for part in parts[:3]] == [5, 1 << 20, 7]
    with fs.as_file(f"{top}/large") as path, path.open("rb") as file:
        mapped = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    assert mapped[:] == LARGE
    assert (proxy.received > len(LARGE)) == (way == "hub")
    fs.get(f"{top}/odd", str(tmp_path / "copy"), recursive=True)
    assert sorted(os.listdir(tmp_path / "copy")) == sorted(ODD)

    for missing in (f"{top}/typo", f"{top}/typo/a", f"{top}/links/dangling", "default/typo/a"):
        assert not fs.exists(missing)
        for call in (fs.open, fs.cat_file, fs.ls):
            with pytest.raises(FileNotFoundError):
                call(missing)
    assert not fs.exists(f"{top}/large/a")
    for directory in (f"{top}/odd", top, "default"):
        with pytest.raises(IsADirectoryError):
            fs.cat_file(directory)
    with pytest.raises(OSError, match=r"'\.\.'"):
        fs.open(f"{top}/../folder/large")
    with pytest.raises(OSError) as caught:
        fs.open(f"{top}/new", "wb")
    assert caught.value.errno == errno.EROFS


def test_odd_names_are_signed_correctly(folder):
    nearest = folder.fs._session.agents("default", "folder")[0]
    version = folder.refresh().version
    assert [nearest.read(version, f"odd/{name}", {}) for name in ODD] == [name.encode() for name in ODD]


def test_a_mount_is_not_read_through_a_link_that_leaves_it(tmp_path):
    (tmp_path / "mount").mkdir()
    (tmp_path / "mount/file").write_text("inside")
    (tmp_path / "secret").write_text("outside")
    for name, target in {"inner": "file", "absolute": tmp_path / "secret", "up": ".."}.items():
        (tmp_path / "mount" / name).symlink_to(target)
    mounted = Mounted(tmp_path / "mount")
    assert mounted.read("inner", None, None) == b"inside" and mounted.entries("")["up"]["destination"] == ".."
    for call in (mounted.stat, mounted.open, mounted.entries, lambda path: mounted.read(path, None, None)):
        for path in ("absolute", "up/secret"):
            with pytest.raises(FileNotFoundError):
                call(path)


def test_remote_files_behave_like_local_ones():
    rng, requests = random.Random(0), []
    remote = RemoteFile(len(LARGE), lambda start, end: requests.append(start) or LARGE[start:end], lambda *_: False)
    local = io.BytesIO(LARGE)
    assert list(remote) == list(local) and len(requests) < 10
    for _ in range(2000):
        method = rng.choice(["read", "readline", "seek"])
        argument = rng.choice([0, 1, rng.randrange(200_000), len(LARGE) + rng.randrange(-9, 9)])
        assert getattr(remote, method)(argument) == getattr(local, method)(argument)
        assert remote.tell() == local.tell()


def test_files_in_a_mount_behave_like_local_ones(tmp_path):
    (tmp_path / "large").write_bytes(LARGE)
    rng, local = random.Random(0), io.BytesIO(LARGE)
    with MountedFile(str(tmp_path / "large")) as file:
        assert list(file) == list(local)
        for _ in range(2000):
            method = rng.choice(["read", "readline", "seek"])
            argument = rng.choice([0, 1, rng.randrange(200_000), len(LARGE) + rng.randrange(-9, 9)])
            assert getattr(file, method)(argument) == getattr(local, method)(argument)
            size = rng.choice([0, 9, 5000, 300_000])
            ours, theirs = bytearray(size), bytearray(size)
            assert (file.readinto(ours), ours, file.tell()) == (local.readinto(theirs), theirs, local.tell())


def test_readahead_grows_again_after_a_seek():
    requests = []
    file = RemoteFile(len(LARGE), lambda start, end: requests.append(end - start) or LARGE[start:end], lambda *_: False)
    file.seek(1 << 20)
    assert b"".join(file) == LARGE[1 << 20 :]
    assert requests[0] == 4096 and len(requests) == 10


@pytest.fixture(params=[pytest.param(True, marks=needs_root, id="mounted"), pytest.param(False, id="unmounted")])
def objects(request, client, s3, tmp_path):
    """A dataset of objects without digests, their folder in the bucket, and the proxy in front of their store."""
    top = f"bucket/{client.namespace}"
    s3fs(s3).pipe({f"{top}/large": LARGE * 8, f"{top}/small": b"small"})
    with Proxy(s3["endpoint"]) as store:
        options = s3 | {"endpoint": store.url.replace("https", "http")}
        dataset = client.create_dataset("objects", f"s3://{top}", options=options)
        with dataset.mount(tmp_path / "mount") if request.param else contextlib.nullcontext():
            yield dataset, top, store
        store.down = True
        store.shutdown()


# After a seek, a file object asks only for the pages of 4 KiB that a read needs. It reads further ahead while reads are
# sequential.
def test_scattered_samples_cost_their_pages(objects):
    dataset, _, store = objects
    data, before = LARGE * 8, store.received
    starts = random.Random(0).sample(range(0, len(data), 1024), len(data) // 1024 // 100)
    with dataset.open("large") as file:
        for start in starts:
            file.seek(start)
            assert file.read(1024) == data[start : start + 1024]
    assert store.received - before <= 8 * 1024 * len(starts)


def test_a_sample_that_is_read_as_header_and_body_is_no_stream(objects):
    dataset, _, store = objects
    data, before = LARGE * 8, store.received
    starts = random.Random(0).sample(range(0, len(data) - 8192, 65536), 20)
    with dataset.open("large") as file:
        for start in starts:
            file.seek(start)
            assert file.read(16) + file.read(8176) == data[start : start + 8192]
    assert store.received - before <= 2 * 8192 * len(starts)


def test_an_overwritten_object_raises_source_changed(objects, s3):
    dataset, top, _ = objects
    with dataset.open("large") as file:
        assert file.read(4096) == LARGE[:4096]
        s3fs(s3).pipe({f"{top}/large": LARGE[::-1] * 8, f"{top}/small": b"another"})
        for size in (4096, -1):
            file.seek(9 << 20)
            with pytest.raises(fluvial.SourceChanged):
                file.read(size)
    for end in (None, 3):
        with pytest.raises(fluvial.SourceChanged):
            dataset.read_bytes("small", None, end)


def test_two_columns_do_not_fetch_the_whole_file(fleet, bucket, proxy, monkeypatch):
    cut_off(monkeypatch, "_connect_socket", "_connect_http")
    options = bucket.storage_options | {"server": proxy.url}
    frame = pd.read_parquet(bucket.url("table.parquet"), columns=["c3", "c17"], storage_options=options)
    assert frame.equals(FRAME[["c3", "c17"]])
    assert proxy.received < bucket.fs.size(bucket.url("table.parquet")) / 6


@pytest.mark.parametrize("dictionary", [False, True])
def test_parquet_columns_are_prefetched_and_nothing_else(dictionary):
    table = pa.table(dict(zip("abcdef", np.random.default_rng(0).random((6, 80_000)), strict=True)))
    pq.write_table(table, stored := io.BytesIO(), row_group_size=10_000, use_dictionary=dictionary)
    data = stored.getvalue()

    def fetches(row_groups, columns):
        requests = []

        def fetch(start, end):
            requests.append((start, end, threading.current_thread().name.startswith("fluvial-prefetch")))
            return data[start:end]

        with RemoteFile(len(data), fetch, lambda *_: False) as file:
            parquet = pq.ParquetFile(file, pre_buffer=True)
            for group in row_groups:
                expected = table.select(columns).slice(group * 10_000, 10_000)
                assert parquet.read_row_group(group, columns).equals(expected)
        chunks = [request for request in requests if request[1] < len(data)]
        assert len({chunk[:2] for chunk in chunks}) == len(chunks)
        return len(chunks), sum(chunk[2] for chunk in chunks)

    # Adjacent columns are one request. The first two row groups show the pattern.
    assert fetches(range(8), ["a", "c", "d"]) == (16, 12)
    assert fetches([1, 3, 5], ["b", "e"]) == (6, 0)


@pytest.mark.parametrize("end", [b"", b"\xff\xff\xff\xffPAR1", b"\x40\0\0\0PAR1"])
def test_other_files_are_not_mistaken_for_parquet(end):
    data = LARGE + end
    file = RemoteFile(len(data), lambda start, end: data[start:end], lambda *_: False)
    for start in range(2 << 20, 0, -300_000):
        file.seek(start)
        assert bytes(file.read_buffer(100_000)) + file.read(9) == data[start : start + 100_009]


def test_a_rescan_shows_at_once(dataset, source):
    assert dataset.read_bytes("readme") == b"hello"
    (source / "readme").write_text("changed")
    with fsspec.open(dataset.rescan().url("readme"), "rt") as file:
        assert file.read() == "changed"


def test_reading_goes_on_without_the_hub(fleet, folder, proxy):
    fs = fluvial.FluvialFileSystem(fleet.kubeconfig, server=proxy.url)
    assert fs.cat_file(folder.url("empty")) == b""
    proxy.down = True
    fs.invalidate_cache()
    assert fs.cat_file(folder.url("large")) == LARGE


# Recursive calls raise an error if a directory cannot be listed, unless they get `on_error="omit"`.
def test_a_directory_that_cannot_be_listed_is_not_taken_for_empty(folder, monkeypatch):
    fs, entries = folder.fs, Version.entries

    def fail_in_one_directory(view, path):
        if path == "odd":
            raise OSError(errno.EIO, "the hub does not answer")
        return entries(view, path)

    assert fs.glob(folder.url("typo/*")) == []
    monkeypatch.setattr(Version, "entries", fail_in_one_directory)
    with pytest.raises(OSError, match="does not answer"):
        fs.glob(folder.url("**"))
    assert "default/folder/large" in fs.glob(folder.url("**"), on_error="omit")
    assert [top for top, _, _ in fs.walk(folder.url(""), maxdepth=1)] == ["default/folder"]


def test_a_file_that_vanishes_from_a_mount_is_left_out_of_its_listing(tmp_path, monkeypatch):
    for name in ("kept", "temporary"):
        (tmp_path / name).touch()
    listed = list(os.scandir(tmp_path))
    (tmp_path / "temporary").unlink()
    with monkeypatch.context() as patch:
        patch.setattr(os, "scandir", lambda _: contextlib.nullcontext(listed))
        assert list(Mounted(tmp_path).entries("")) == ["kept"]


@needs_root
def test_readers_do_not_borrow_the_mount_of_a_job(dataset):
    job = dataset.process("sleep 600").run()
    try:
        until(lambda: "Mounted" in str(dataset._hub.collect(MOUNT.collection(dataset.namespace))))
        with pytest.raises(fluvial.NotReady, match="not mounted"):
            dataset.path()
        with dataset.as_file("readme") as path:
            assert not path.is_relative_to("/run/fluvial")
    finally:
        job.cancel()


@needs_root
def test_reads_go_on_when_another_process_unmounts(dataset, tmp_path, monkeypatch):
    monkeypatch.setattr(dataset.fs._session.view, "_seconds", 600)
    with dataset.mount(tmp_path / "mount") as mount, dataset.open("readme") as file:
        assert Path(file.name).parent == mount
        monkeypatch.setattr(session.Session, "expire", lambda _: None)
    assert dataset.glob("**/*.txt") == ["train/numbers.txt"]
    assert dataset.read_bytes("readme") == b"hello"
    with dataset.open("readme", "rb") as file, dataset.as_file("readme") as path:
        assert file.read() == path.read_bytes() == b"hello"


@needs_root
def test_writing_through_a_mount(client, source, tmp_path):
    dataset = client.create_dataset("output", source, writable=True)
    with pytest.raises(FileExistsError):
        dataset.mount(source)
    with dataset.mount(tmp_path / "mount") as path:
        assert dataset.path() == Path(dataset.mount(path)) == path
        FRAME.head().to_parquet(dataset.url("new/table.parquet"))
        dataset.fs.mv(dataset.url("readme"), dataset.url("new/readme"))
        dataset.fs.rm(dataset.url("train"), recursive=True)
    assert os.listdir(source) == ["new"] and pd.read_parquet(source / "new/table.parquet").equals(FRAME.head())
    with pytest.raises(fluvial.NotReady, match="not mounted"):
        dataset.path()


@pytest.mark.parametrize("streaming", [False, True])
def test_hugging_face_datasets(bucket, streaming, monkeypatch):
    # Offline, `datasets` refuses every URL. Its client for the Hugging Face Hub stays offline.
    monkeypatch.setattr(optional("datasets.config"), "HF_UPDATE_DOWNLOAD_COUNTS", False)
    monkeypatch.setattr(optional("datasets.config"), "HF_HUB_OFFLINE", False)
    rows = optional("datasets").load_dataset("parquet", data_files=bucket.url("*.parquet"), streaming=streaming)
    assert next(iter(rows["train"]))["c5"] == FRAME.c5[0]


@pytest.mark.filterwarnings("ignore:.*fork.*")
@pytest.mark.parametrize(("start", "workers"), [("fork", 2), ("spawn", 1)])
def test_pytorch_workers(folder, start, workers):
    files = Files(folder.read_bytes, [f"odd/{name}" for name in ODD] * 20)
    assert files[0] == b"a b"
    loader = optional("torch.utils.data").DataLoader(
        files, batch_size=None, num_workers=workers, multiprocessing_context=start, timeout=200
    )
    # The parent keeps using the connections that it had before the fork.
    for index, data in enumerate(loader):
        assert data == files[index] == ODD[index % len(ODD)].encode()


def test_a_cached_model_is_mapped_without_a_copy(fleet, bucket, client, s3):
    optional("torch")
    from safetensors.torch import load_file

    models = client.create_dataset("models", "s3://bucket/files", options=s3)
    models.preload("model.safetensors").run().wait()

    def load():
        with models.as_file("model.safetensors") as path:
            return any(path.samefile(file) for file in fleet.data_dir.rglob("objects/*/*")) and load_file(path)

    assert until(load)["w"][-1] == 499_999


def test_location_tables_find_exactly_their_paths(tmp_path):
    paths = sorted({*(name.encode() for name in ODD), *(b"d/%d" % n for n in range(3000)), b"long" * 1000})
    for listed in (paths, paths[:1], []):
        (tmp_path / "table").write_bytes(b"".join(b"\0\0%b\0%d\0/%b" % (path, len(path), path) for path in listed))
        with open(tmp_path / "table") as file:
            table = short_circuit.LocationTable(file.fileno())
        assert [table.find(path) for path in listed] == [(len(path), b"/" + path) for path in listed]
        assert not any(map(table.find, [b"", b"d", b"d/", b"d/3000", b"3", b"/d/1", b"d/1\x003", b"\xff"]))


def test_cached_files_are_read_without_the_agent_until_they_are_evicted(fleet, client, tmp_path, monkeypatch):
    for name in ODD:
        (tmp_path / name).write_text(f"cached {name}")
    dataset = client.create_dataset("short-circuit", tmp_path)
    dataset.preload().run().wait()
    monkeypatch.setattr(short_circuit, "MIN_READS", 0)
    requests, original = [], agent.Agent.open
    monkeypatch.setattr(agent.Agent, "open", lambda *request: requests.append(request[2]) or original(*request))
    assert [dataset.read_bytes(name).decode() for name in ODD] == [f"cached {name}" for name in ODD]
    with dataset.open("a b") as file:
        cached = Path(f"/proc/self/fd/{file.fileno()}").resolve()
    assert requests == [] and cached.is_relative_to(fleet.data_dir)
    cached.unlink()
    assert dataset.read_bytes("a b") == b"cached a b" and requests == ["a b"]


# The agent fetches named files behind the reads that wait, into the room that reading them would take. Up to 4,096
# names can wait.
#
# `prefetch` does nothing in a pod that reads from a volume.
def test_named_files_are_fetched_into_the_local_cache(client, tmp_path):
    for name in ["first", "second", "other", *ODD]:
        (tmp_path / name).write_text("12345")
    (tmp_path / "large").write_bytes(LARGE)
    (tmp_path / "link").symlink_to("large")
    dataset = client.create_dataset("named", tmp_path)
    assert dataset.prefetch("first") == 0, "there is no cache yet"
    dataset.preload("first").run().wait()
    session.expire_views()
    # The long names take several requests.
    names = [*(f"missing/{number:0200}" for number in range(300)), "../first", "first", "/link", *ODD]
    assert dataset.prefetch(iter(names)) == len(names)
    expected = len(LARGE) + 5 * (1 + len(ODD))
    until(lambda: sum(cache.get("cachedBytes", 0) for cache in dataset.caches().values()) == expected)
    assert dataset.read_bytes("link") == LARGE
    assert dataset.prefetch([]) == 0
    assert dataset.prefetch([dataset.url("other"), "./second"]) == 2
    until(lambda: sum(cache.get("cachedBytes", 0) for cache in dataset.caches().values()) == expected + 10)
    for url in (dataset.url("other", version=1), f"{dataset.url()}-too/other", "s3://bucket/other"):
        with pytest.raises(ValueError, match="is not below"):
            dataset.prefetch(url)


def test_an_open_file_notices_that_its_source_is_rewritten(client, source):
    (source / "large").write_bytes(LARGE)
    with client.create_dataset("changing", source).open("large") as file:
        file.read(10)
        (source / "large").write_bytes(LARGE[::-1])
        with pytest.raises(fluvial.SourceChanged):
            file.read()


# Chained URLs such as `tar://a.csv::fluvial://…` and `blockcache::fluvial://…` work. A file that is open for reading
# can be pickled.
@pytest.mark.parametrize("cut", [[], ["_connect_socket"]])
def test_files_work_in_chained_urls_and_can_be_pickled(client, source, tmp_path, monkeypatch, cut):
    cut_off(monkeypatch, *cut)
    shutil.make_archive(source / "all", "tar", source, "train")
    dataset = client.create_dataset("chained", source)
    assert len(pd.read_csv(f"tar://train/numbers.txt::{dataset.url('all.tar')}")) == 2
    for cache in ("blockcache", "filecache", "simplecache") * 2:
        options = {cache: {"cache_storage": str(tmp_path / cache)}}
        with fsspec.open(f"{cache}::{dataset.url('readme')}", **options) as file:
            assert file.read() == b"hello"
    with dataset.open("readme") as file:
        file.read(2)
        assert pickle.loads(pickle.dumps(file)).read() == b"llo"
        (source / "other").touch()
        later = dataset.open("readme")
        dataset.rescan()
        assert later.read() == b"hello"


def test_a_hugging_face_snapshot_is_read_through_its_links(client, tmp_path):
    snapshot = tmp_path / "model/snapshots/rev"
    for directory in (snapshot, tmp_path / "model/blobs"):
        directory.mkdir(parents=True)
    (tmp_path / "model/blobs/0a").write_text("{}")
    for name, target in {"config.json": "../../blobs/0a", "alias": "config.json", "all": "../../blobs"}.items():
        (snapshot / name).symlink_to(target)
    alone = client.create_dataset("snapshot", snapshot, follow_links=True)
    (snapshot / "loop").symlink_to("..")
    (snapshot / "dangling").symlink_to("../nothing")
    whole = client.create_dataset("model", tmp_path / "model")
    assert "copied 2 files" in cli("dataset", "cp", "model:snapshots/rev", tmp_path / "copy", "-n", client.namespace)
    with alone.as_file("") as first, whole.as_file("snapshots/rev") as second:
        for path in (first, second, tmp_path / "copy"):
            assert {(path / name).read_text() for name in ("config.json", "alias", "all/0a")} == {"{}"}


def test_misspelt_names_are_named(dataset):
    with pytest.raises(FileNotFoundError, match="fluvial://NAMESPACE/DATASET/PATH"):
        pd.read_csv("fluvial://numbers/flat.csv")
    with pytest.raises(fluvial.NotFound, match="'numbers' has no '/trian'"):
        dataset.preload("trian").run()
    with pytest.raises(fluvial.ApiError, match="typo"):
        dataset.process("true", volumes={"/out": "typo"}).run()
