import dataclasses
import os
import random
import runpy
import subprocess
import sys
import threading
import venv
from pathlib import Path

import pytest
from support import needs_root, unique, until

import fluvial


@dataclasses.dataclass
class Model:
    total: int
    weights: bytes


def total(data):
    return sum(map(int, (data / "train/numbers.txt").read_text().split()))


@needs_root
def test_the_chain(client, dataset, storage, capsys):
    report = 'word=sum; printf "${word} ${steps.process.result} ${parameters.unit}" > "$FLUVIAL_RESULT"'
    flow = dataset.migrate(to=storage).preload("train").process(total).process(report)
    run = flow.process("false", only_if={"${steps.process.result}": "0"}).run(parameters={"unit": "kg"})
    assert run.wait(progress=True).result() == "sum 6 kg"
    assert "Complete" in capsys.readouterr().err
    assert client.get_run(run.name).result("process") == 6
    assert run.steps["process3"] == "Skipped"
    assert run.step("preload").progress.bytes_done == 6
    assert [copy["storage"] for copy in dataset.refresh().copies] == [storage.name]
    dataset.preload().run().wait()
    assert [placement.clusters for placement in client.list_placements()] == [["b"]]
    with pytest.warns(fluvial.FluvialWarning, match=storage.name):
        dataset.delete()


# A plain host uses the interpreter at the same path as the caller's, if there is one.
@needs_root
def test_a_large_result_comes_back_from_a_bare_python(client, dataset, tmp_path):
    async def train(data, seed, *, size):
        print("epoch 1\nno line feed", end="", flush=True)
        return Model(total(data), random.Random(seed).randbytes(size))

    venv.create(tmp_path / "bare", symlinks=True)
    run = dataset.process(train, args=[1], kwargs={"size": 2**20}, interpreter=f"{tmp_path}/bare/bin/python").run()
    assert list(run.follow_logs()) == run.logs().splitlines() == ["epoch 1", "no line feed"]
    assert run.result() == Model(6, random.Random(1).randbytes(2**20))
    with pytest.raises(ValueError, match="allow_pickle"):
        client.get_run(run.name).result()
    assert client.get_run(run.name).result(allow_pickle=True).total == 6


@needs_root
def test_a_failure_shows_the_traceback_and_can_be_retried(dataset, tmp_path):
    run = dataset.process(lambda _: (tmp_path / "later").read_text(), timeout=120).run()
    with pytest.raises(fluvial.OperationFailed, match=r"(?s)Traceback.*FileNotFoundError.*later") as caught:
        run.result()
    assert len(str(caught.value)) < 4000
    (tmp_path / "later").write_text("there")
    assert run.retry().result() == "there"


@needs_root
def test_scripts_commands_and_volumes(client, dataset, tmp_path):
    (tmp_path / "models").mkdir()
    models = client.create_dataset("models", tmp_path / "models", writable=True)
    script = tmp_path / "my script.py"
    script.write_text(f"import fluvial; print(fluvial.FluvialFileSystem().cat({dataset.url('readme')!r}))")
    run = (
        dataset.process(script, name="file", env={"PYTHONPATH": os.pathsep.join(sys.path)})
        .process(["printf", "%s", "it's $HOME"], name="command", after=[])
        .process(
            f'cp "$FLUVIAL_DATA"/* {tmp_path}/out', sub_path="/train", volumes={f"{tmp_path}/out": models}, after=[]
        )
        .run()
    )
    assert list(run.follow_logs("command")) == ["it's $HOME"]
    assert run.wait().logs("file") == "b'hello'\n"
    assert (tmp_path / "models/numbers.txt").read_text() == "1\n2\n3\n"


def test_steering_and_waiting_through_an_outage(fleet, dataset, proxy):
    run = dataset.preload(spec={"pause": True}).run()
    with pytest.raises(fluvial.Timeout, match=run.name):
        run.wait(timeout=0.1)
    remote = fluvial.Client(fleet.kubeconfig, server=proxy.url).get_run(run.name, run.namespace)
    proxy.outage()
    run.resume()
    seen = []
    remote.wait(progress=seen.append)
    assert proxy.refused and (seen[-1].phase, seen[-1].bytes_done) == ("Complete", 11)
    with pytest.raises(fluvial.OperationCancelled):
        dataset.preload(spec={"pause": True}).run().cancel().wait()


def test_triggers(client, source):
    dataset = client.create_dataset("a-long-name-" * 5 + "x", source)
    cron = dataset.preload().run(trigger=fluvial.Cron("* * * * * *", time_zone="Europe/Berlin", history=100))
    event = dataset.preload().preload().run(trigger=fluvial.OnEvent(completed=cron, cluster_lost=True, history=100))
    until(event.runs)[0].wait()
    with pytest.raises(ValueError, match="never ends"):
        cron.wait()
    cron.delete()
    event.delete()


def test_backup_and_restore(client, dataset, storage, tmp_path):
    repository = client.create_repository(
        unique("safe"), tmp_path / "safe", password="p", cluster="b", keep={"last": 2}
    )
    dataset.backup(repository).on("copy").restore(repository, to=storage, from_dataset="numbers").run().wait()
    assert client.get_dataset("copy").size == 11
    assert [snapshot["files"] for snapshot in repository.snapshots()] == [2]
    assert repository.check(read_data=True) == []


def test_a_dry_run_only_plans(dataset, storage):
    assert dataset.migrate(to=storage).run(dry_run=True).wait().status["plan"]["bytes"] == 11
    assert dataset.refresh().copies == []


def test_mistakes_are_found_before_anything_runs(client, dataset):
    for error, message, call in [
        (fluvial.NotFound, "typo", lambda: dataset.preload().migrate(to="typo").run()),
        (fluvial.NotFound, "typo", lambda: dataset.preload(cluster="typo").run()),
        (fluvial.NotFound, "typo", lambda: dataset.preload(["train", "typo"]).run()),
        (fluvial.Invalid, "typo", lambda: dataset.preload(after="typo").run()),
        (fluvial.Invalid, "schedule", lambda: dataset.preload().run(trigger=fluvial.Cron("often"))),
        (TypeError, "Cron", lambda: dataset.preload().run(trigger="@daily")),
        (TypeError, "retrys", lambda: dataset.preload(retrys=1)),
        (TypeError, "dataset's path", lambda: dataset.process(lambda: 1)),
        (TypeError, "Fluvial client", lambda: dataset.process(lambda _: dataset.ls())),
        (TypeError, "lock", lambda: dataset.process(print, args=[threading.Lock()])),
        (TypeError, "expected a function", lambda: dataset.process(None)),
        (ValueError, "large inputs", lambda: dataset.process(print, args=[os.urandom(2**20)])),
        (ValueError, "no paths", lambda: dataset.preload([])),
        (ValueError, "no steps", lambda: client.flow("numbers").run()),
        (FileNotFoundError, "typo.py", lambda: dataset.process("typo.py")),
    ]:
        with pytest.raises(error, match=message):
            call()
    assert client.list_runs() == client.list_placements() == []


def test_several_targets(client, dataset, storage, tmp_path):
    other = client.create_storage(f"{storage.name}-2", tmp_path / "other", cluster="b", cloud="lab")
    assert other.spec["cloud"] == "lab"
    dataset.migrate([storage, other.name]).sync([storage, other]).run().wait()
    assert sorted(copy["storage"] for copy in dataset.refresh().copies) == [storage.name] * 2 + [other.name] * 2
    with pytest.raises(ValueError, match="at least one storage"):
        dataset.sync([])


# Interrupting `client.sync` cancels a copy from or to a directory or a URI.
def test_sync_verify_and_cutover(dataset, storage, source):
    dataset.sync(storage, "live").verify().run().wait()
    [copy] = dataset.refresh().copies
    mirror = Path(copy["uri"].removeprefix("file://"))
    assert mirror.name == "live"
    (source / "added").write_text("new")
    planned = dataset.sync(storage, dry_run=True).run().wait().report()
    assert [(row["path"], row["reason"]) for row in planned] == [("added", "Added")]

    (mirror / "train/numbers.txt").unlink()
    check = dataset.verify(storage).run()
    with pytest.raises(fluvial.OperationFailed, match="damaged"):
        check.wait()
    assert [(row["path"], row["reason"]) for row in check.report()] == [("train/numbers.txt", "Missing")]

    dataset.verify(repair=True).cutover(storage, read_source=True).verify(old_source=True).run().wait()
    (source / "added").unlink()
    assert dataset.rescan().read_bytes("added") == b"new"
    dataset.cutover(undo=True).run().wait()
    assert "added" not in dataset.ls()


# A function is sent with its arguments, its global variables, and the code that it uses from its own package, from the
# modules beside the script and from those in `include`. Those modules must be imported outside the function.
def test_modules_beside_the_script_travel_with_a_function(client, tmp_path, monkeypatch):
    (tmp_path / "beside.py").write_text("def answer(): return 42")
    (tmp_path / "main.py").write_text("import beside\ndef early(_): return beside.answer()\ndef late(_): import beside")
    monkeypatch.syspath_prepend(tmp_path)
    script = runpy.run_path(tmp_path / "main.py", run_name="__main__")

    def errors(function):
        source = client.flow("any").process(function).to_manifest()["spec"]["processor"]["script"]["source"]
        env = {"FLUVIAL_DATA": "/", "FLUVIAL_RESULT": tmp_path / "result"}
        return subprocess.run([sys.executable, "-I"], input=source, env=env, text=True, capture_output=True).stderr

    assert errors(script["early"]) == "" and (tmp_path / "result").read_text() == "42"
    assert "include=[beside]" in errors(script["late"])
