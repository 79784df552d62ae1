import asyncio
import pickle
from contextlib import aclosing
from datetime import datetime, timedelta, timezone

import pytest
from support import s3fs, unique

import fluvial
from fluvial._specs import Backend
from fluvial._sync.watch import differences


def test_a_datasets_life(client, dataset, source, monkeypatch):
    assert (dataset.files, dataset.size) == (2, 11)
    assert client.create_dataset("numbers", source, exist_ok=True).uid == dataset.uid
    with pytest.raises(fluvial.AlreadyExists, match="other settings"):
        client.create_dataset("numbers", source / "train", exist_ok=True)

    odd = source / "year=2026 100%25 #ü?"
    odd.mkdir()
    (odd / "new").write_text("new")
    before = dataset.version
    assert dataset.rescan().version != before
    assert client.create_dataset("two", {"a/b": odd, "/c": source / "train"}, labels={"team": "x"}).files == 2

    monkeypatch.setattr("fluvial._sync.transport.PAGE_SIZE", 1)
    assert [found.name for found in client.list_datasets()] == ["numbers", "two"]
    assert [found.name for found in client.list_datasets("*", labels={"team": "x"})] == ["two"]

    dataset.delete()
    successor = client.create_dataset("numbers", source)
    dataset.delete()
    with pytest.raises(fluvial.ApiError):
        dataset.label({"stale": "yes"})
    assert successor.refresh().labels == {}


def test_mistakes_are_typed_and_leave_nothing(client, source, monkeypatch):
    monkeypatch.setattr("fluvial._sync.dataset.UNREADABLE_SECONDS", 0)
    for error, message, call in [
        (fluvial.NotFound, "missing", lambda: client.get_dataset("missing")),
        (fluvial.NotFound, "missing", lambda: client.get_run("missing")),
        (fluvial.NotReady, "typo", lambda: client.create_dataset("a", source / "typo")),
        (fluvial.NotReady, "s4", lambda: client.create_dataset("a", "s4://bucket")),
        (fluvial.Invalid, "mountz", lambda: client.create_dataset("a", spec={"mountz": []})),
        (fluvial.Invalid, "nothing", lambda: client.query("select * from nothing")),
        (fluvial.Invalid, "1.5 MiB", lambda: client.create_dataset("a", spec={"x": "x" * 3_000_000})),
        (ValueError, "no slash", lambda: client.get_dataset("default/numbers")),
        (ValueError, "not the name", lambda: client.get_dataset("")),
        (ValueError, "empty", lambda: client.create_dataset("a", "")),
        (ValueError, "'a', 'b'", lambda: client.create_storage("s", source)),
        (ValueError, "Dataset", lambda: client.list_resources("Datset")),
        (ValueError, "Path", lambda: client.apply("dataset.yaml")),
        (TypeError, "dict", lambda: client.create_dataset("a", [source])),
        (TypeError, "endpoint", lambda: client.create_dataset("a", source, options={"endpoint": None})),
    ]:
        with pytest.raises(error, match=message):
            call()
    with pytest.raises(fluvial.Invalid) as caught:
        client.create_dataset("My Data", source, options={"token": "x"})
    copy = pickle.loads(pickle.dumps(caught.value))
    assert (copy.code, copy.reason, "metadata.name" in copy.fields) == (422, "Invalid", True)
    assert client.list_datasets() == client.list_resources("secrets") == []


def test_keys_stay_in_a_secret_and_can_be_corrected(client, s3):
    name = unique("cloud")
    with pytest.raises(fluvial.NotReady) as caught:
        client.create_storage(name, "s3://bucket/keys", cluster="a", options=s3 | {"secret_access_key": "hunter2"})
    assert "hunter2" not in str(caught.value)
    storage = client.create_storage(name, "s3://bucket/keys", cluster="a", options=s3)
    s3fs(s3).pipe("bucket/one/file", b"x")
    dataset = client.create_dataset("x" * 63, "s3://bucket/one", options=s3)
    assert client.create_dataset("x" * 63, "s3://bucket/one", options=s3, exist_ok=True).files == 1
    assert s3["secret_access_key"] not in f"{dataset.manifest}{storage.manifest}"
    [secret] = client.list_resources("Secret")
    assert secret.manifest["metadata"]["ownerReferences"][0]["uid"] == dataset.uid
    options = storage.spec["encryptOptions"]
    for reference in (option["valueFrom"]["secretKeyRef"] for option in options):
        assert reference["namespace"] == "fluvial-system"
        reference["namespace"] = "default"
    storage.patch({"spec": {"encryptOptions": options}})
    again = client.create_storage(name, "s3://bucket/keys", cluster="a", options=s3, check=False, exist_ok=True)
    assert again.uid == storage.uid, "one of an earlier release has the same settings"
    storage.delete()


def test_placements(client, granted, dataset):
    assert dataset.place("a").wait().clusters == ["a"]
    assert dataset.place("b").wait().clusters == ["b"]
    assert dataset.caches()["b"]["cachedBytes"] == 11
    with pytest.raises(fluvial.NotFound, match="typo"):
        dataset.place("typo")
    dataset.label({"hot": "yes"})
    placement = client.create_placement("hot", datasets={"hot": "yes"}, clusters={client.namespace: "yes"})
    with pytest.raises(TimeoutError, match="no cluster"):
        placement.wait(timeout=0)
    client.get_cluster("a").label({client.namespace: "yes"})
    assert placement.wait().clusters == ["a"]


def test_wider_placement_waits_for_its_own_paths(client, tmp_path):
    for folder in ["train", "test"]:
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "data").write_text(folder)
    dataset = client.create_dataset("split", tmp_path)
    dataset.place("a", paths="/train/").wait()
    assert (dataset.caches()["a"]["paths"], dataset.caches()["a"]["cachedFiles"]) == (["train"], 1)
    dataset.place("a").wait()
    assert dataset.caches()["a"]["cachedFiles"] == 2


def test_apply_creates_and_updates(client):
    text = "---\nkind: Dataset\nmetadata: {name: a, labels: {day: 2026-01-0%d}}\nspec: {}\n---\n"
    [first], [second] = client.apply(text % 1), client.apply(text % 2)
    assert isinstance(second, fluvial.Dataset)
    assert (second.uid, second.labels) == (first.uid, {"day": "2026-01-02"})


# The hub warns of a source that the engine cannot serve, instead of refusing it, if another runtime or a copy could
# serve the dataset. A member cluster accepts every combination, and explains it in the condition `Engine`.
# While a ThinRuntime's profile is not enabled, a Dataset on the hub has its files in a directory named after the mount.
# A Kubernetes Dataset that is already served that way keeps its directory.
@pytest.mark.parametrize("engine", ["alluxio", "JuiceFS", "VineyardRuntime", "thin"])
def test_a_runtime_belongs_to_its_dataset(client, engine):
    dataset = client.create_dataset("data")
    runtime = dataset.create_runtime(engine, replicas=1, memory="64Mi")
    assert client.get_resource(runtime.kind, "data").spec["tieredstore"]["levels"][0]["quota"] == "64Mi"
    dataset.delete()
    successor = client.create_dataset("data")
    assert successor.create_runtime(engine, memory="32Mi").uid != runtime.uid
    successor.delete()


# A parameter can also be a `date`, `timedelta`, `datetime`, NumPy number, or a list, as in `name in ?`.
def test_queries(client, dataset):
    assert "name" in client.tables()["datasets"]
    assert client.query("select name from datasets where namespace = ?", client.namespace).scalar() == "numbers"
    assert client.query("select '?', ?, 1-?, ? -- why?", "it's ?", -1, None).rows == [("?", "it's ?", 2, None)]
    with pytest.raises(ValueError, match="takes 1"):
        client.query("select ?")

    result = client.query("select ? as n, 1 as x, '<b>' as t union all select null, 0.5, null", 2**60 + 1)
    rows = [{"n": 2**60 + 1, "x": 1.0, "t": "<b>"}, {"n": None, "x": 0.5, "t": None}]
    assert list(result) == result.arrow().to_pylist() == result.polars().to_dicts() == rows
    assert result.pandas().to_dict("records") == rows
    assert "<b>" in repr(result) and "&lt;b&gt;" in result._repr_html_()
    times = client.query("select created_at, checked_at from datasets where namespace = ?", client.namespace)
    assert times.arrow().equals(times.polars().to_arrow()) and times.arrow()["checked_at"].null_count == 1
    created = datetime.fromisoformat(dataset.manifest["metadata"]["creationTimestamp"])
    assert times.pandas().created_at[0] == created and times.polars()["created_at"].eq(created).all()
    night = datetime(2026, 1, 2, 1, 0, 0, 500_000, timezone(timedelta(hours=1)))
    values = (night, timedelta(seconds=-0.5), night.date(), 1, 2)
    assert client.query("select ? + ? = ? and 2 = any(array[?, ?])", *values).scalar()
    typed = client.query("select n > 1 as big, n * ? as wait, array[n, 7] as pair from unnest(?) n", values[1], [1, 2])
    wanted = [{"big": n > 1, "wait": n * values[1], "pair": [n, 7]} for n in (1, 2)]
    assert typed.arrow().to_pylist() == typed.polars().to_dicts() == typed.pandas().to_dict("records") == wanted
    frame = typed.pandas()
    assert (~frame.big).sum() == len(frame[frame.big]) == 1
    number = client.query("select 2").pandas().iloc[0, 0]
    assert client.query("select ? in ?, 3 in (?), 1 in ?", number, [1, 2], (1, 2), []).rows == [(True, False, False)]
    empty = client.query("select name from datasets where 0")
    assert empty.pandas().shape == empty.polars().shape == empty.arrow().shape == (0, 1)


def test_a_watch_misses_nothing_during_an_outage(fleet, client, proxy):
    def put(name):
        return client.apply({"kind": "Secret", "metadata": {"name": name, "annotations": {"a": "\u2028"}}})[0]

    first = put("first")
    watch = fluvial.Client(fleet.kubeconfig, server=proxy.url).watch("Secret", namespace=client.namespace, timeout=90)
    events = ((change, resource.name) for change, resource in watch)
    assert next(events) == ("ADDED", "first")
    first.label({"a": "b"})
    assert next(events) == ("MODIFIED", "first")
    proxy.outage()
    first.delete()
    put("second")
    assert [next(events), next(events)] == [("DELETED", "first"), ("ADDED", "second")]
    assert proxy.refused
    watch.close()
    with pytest.raises(fluvial.Timeout):
        list(client.watch("Secret", "first", timeout=0.1))


def test_a_new_list_is_turned_into_the_missed_events():
    def objects(**versions):
        return {uid: {"metadata": {"uid": uid, "resourceVersion": version}} for uid, version in versions.items()}

    events = differences(objects(gone=1, same=2, changed=3), objects(same=2, changed=4, new=5))
    expected = [("DELETED", "gone"), ("MODIFIED", "changed"), ("ADDED", "new")]
    assert [(change, item["metadata"]["uid"]) for change, item in events] == expected
    away, back = ({"c": objects(c=1)["c"] | {"status": {"phase": phase}}} for phase in ("Unreachable", "Ready"))
    assert list(differences(away, back)) == [("MODIFIED", back["c"])]


def test_async_classes_have_the_same_names():
    for name in fluvial.__all__:
        if name.startswith("Async"):
            twins = getattr(fluvial, name), getattr(fluvial, name.removeprefix("Async"))
            assert len({frozenset(one for one in dir(twin) if one[0] != "_") for twin in twins}) == 1


def test_async_client(client, source, storage):
    async def migrate(hub, name):
        dataset = await hub.create_dataset(name, source)
        await (await dataset.migrate(to=storage).run()).wait()
        async with aclosing(hub.watch("Dataset", name)) as events:
            await anext(events)
            await dataset.label({"seen": "yes"})
            async for event in events:
                if event.resource.labels:
                    break
        async with dataset.as_file("readme") as path:
            return path.read_bytes(), await dataset.read_bytes("readme", -2)

    async def main():
        async with fluvial.AsyncClient(namespace=client.namespace) as hub:
            with pytest.raises(fluvial.NotFound):
                await hub.get_dataset("one")
            return await asyncio.gather(migrate(hub, "one"), migrate(hub, "two"))

    assert asyncio.run(main()) == [(b"hello", b"lo")] * 2


def test_filters_and_followed_links(client, tmp_path):
    (folder := tmp_path / "snapshot").mkdir()
    (tmp_path / "blob").write_text("weights")
    for name in ("model.bin", "old.bin", "notes.txt"):
        (folder / name).symlink_to("../blob")
    dataset = client.create_dataset("model", folder, include="*.bin", exclude=["old*"], follow_links=True)
    assert (dataset.files, dataset.size) == (1, 7)
    with pytest.raises(fluvial.Invalid, match="exclude"):
        client.create_dataset("bad", folder, exclude="[a")


def test_asking_for_the_agents_identity_is_no_secret():
    backend = Backend("keys", {"credentials": "agent", "credential": "agent"})
    assert (backend.plain, backend.credentials) == ({"credentials": "agent"}, {"credential": "agent"})
