import os
import shutil
from contextlib import suppress
from pathlib import Path

import pytest
from support import unique, until

import fluvial


def test_copies_outlive_a_storage_and_the_source(client, granted, dataset, source, tmp_path):
    one, two = (client.create_storage(unique(name), tmp_path / name, cluster="b") for name in ("one", "two"))
    for storage in (one, two):
        storage.label({"test": client.namespace})
    own = {"test": client.namespace}
    dataset.label({"tier": "gold"})

    plan = client.protect("gold", datasets={"tier": "gold"}, copies=3, storages=own, dry_run=True)
    assert (plan.datasets, plan.unmet, plan.bytes, client.list_copy_rules()) == (1, 1, 22, [])
    with pytest.raises(TypeError, match="spread_by"):
        dataset.protect(1, spread="cloud")
    with pytest.raises(fluvial.NotReady, match="no such Storage"):
        dataset.protect(1, storages="typo", replace_after="5m").wait(timeout=90)
    rule = dataset.protect(1, storages=one).wait(timeout=90)
    assert (rule.protected, rule.spec["replaceAfter"]) == (1, "5m")
    assert "replaceAfter" not in dataset.protect(1, replace_after="").spec

    dataset.tag("v1")
    dataset.protect(1, storages=own)
    one.drain(timeout=90).delete()
    assert [copy["storage"] for copy in dataset.refresh().copies] == [two.name]
    rule.delete()

    shutil.rmtree(source)
    dataset.cutover(source_lost=True).run().wait(timeout=90)
    assert dataset.refresh().status["cutover"]["storage"] == two.name
    assert [copy["outcome"] for copy in two.adopt(dry_run=True)] == ["Known"]


def test_a_wait_says_what_holds_an_operation_up(client, dataset, storage):
    run = dataset.sync(storage).run()
    run.manifest["status"] = {"phase": "Executing", "problem": {"reason": "Unreachable", "message": "no answer"}}
    assert run.progress.problem == run.progress.message == "Unreachable: no answer"
    assert run.wait().problem is None


def test_directories_stand_for_datasets_and_storages(client, source, tmp_path):
    for mistyped in ("s3:/archive", "s3//archive"):
        with pytest.raises(ValueError, match="did you mean s3://archive"):
            client.create_storage("archive", mistyped, cluster="a")

    assert client.sync(source, tmp_path / "one/copy")["phase"] == "Complete"
    assert (tmp_path / "one/copy/readme").read_text() == "hello"
    (dataset,) = client.list_datasets()
    dataset.tag("first")
    (source / "readme").write_text("corrected")
    assert [change["path"] for change in dataset.diff("first")] == ["readme"]
    with pytest.raises(fluvial.FluvialError, match="force=True"):
        dataset.tag("first")

    rule = client.protect("two", datasets=source, copies=2, storages=[tmp_path / "one/copy", f"{tmp_path}/two/copy"])
    assert rule.protected == 1 and (tmp_path / "two/copy/readme").read_text() == "corrected"
    # Otherwise the rule may copy the next file, and erasing it would have to wait for another pass.
    rule.delete()
    (source / "private").write_text("private")
    had_it = dataset.tag("with-private", allow_loss=True).number
    (source / "private").unlink()
    assert dataset.erase("private", timeout=60) == [had_it] and dataset.at("with-private").ls() == dataset.ls()
    (second,) = [copy["storage"] for copy in dataset.refresh().copies if copy["uri"].endswith("two/copy")]
    assert len(dataset.remove_copy(second).copies) == 1 and not (tmp_path / "two/copy/readme").exists()


def has_bytes(folder, contents):
    for directory, _, names in os.walk(folder):
        for name in names:
            # The agent may rename or remove a file meanwhile.
            with suppress(FileNotFoundError):
                if contents in Path(directory, name).read_bytes():
                    return True
    return False


# Promise: protection/erase
def test_an_erasure_reaches_the_copies_of_a_rule(client, granted, source, tmp_path):
    secret = b"a passport number"
    (source / "private").write_bytes(secret)
    dataset = client.create_dataset("people", source)
    folders = [tmp_path / "one", tmp_path / "two"]
    own = {"test": client.namespace}
    for folder in folders:
        client.create_storage(unique(folder.name), folder, cluster="b").label(own)
    rule = dataset.protect(2, storages=own).wait(timeout=90)
    had_it = dataset.tag("with-private").number

    def roots():
        return {copy.get("root") for copy in dataset.refresh().copies}

    # An erasure is refused while a copy has the file among its own, so the rule must first follow the removal.
    earlier = roots()
    (source / "private").unlink()
    dataset.rescan(timeout=90)
    until(lambda: roots().isdisjoint(earlier))
    until(lambda: all(has_bytes(folder, secret) for folder in folders))

    assert dataset.erase("private", timeout=60) == [had_it]
    assert [has_bytes(folder, secret) for folder in folders] == [False, False]
    assert dataset.at("with-private").ls() == dataset.ls()
    assert rule.wait(timeout=90).protected == 1
    rule.delete()
