"""`Client.sync`, which needs no program."""

import shutil

import pytest

import fluvial
from fluvial._sync.locations import variables_to_send


@pytest.fixture
def folder(client, tmp_path, monkeypatch):
    monkeypatch.setenv("FLUVIAL_BIN", str(tmp_path / "no-program"))
    (tmp_path / "work").mkdir()
    for name in ("a.txt", "b.txt", ".env"):
        (tmp_path / "work" / name).write_text(name)
    return tmp_path / "work"


def names(directory):
    return sorted(path.name for path in directory.iterdir())


def test_a_sync_takes_filters_and_plans_without_registering(client, folder, tmp_path):
    copy = tmp_path / "disk/copy"
    (tmp_path / "outside").write_text("linked")
    (folder / "link").symlink_to(tmp_path / "outside")
    settings = {"exclude": ".env", "follow_links": True}
    plan = client.sync(folder, copy, dry_run=True, **settings)
    assert (plan["changes"]["added"], plan["toUri"]) == (3, f"file://{copy}")
    assert not client.list_datasets() and not client.list_runs() and not copy.parent.exists()

    assert client.sync(folder, copy, name="first", bwlimit="1.5M", **settings)["phase"] == "Complete"
    assert client.get_run("first").spec["bytesPerSecond"] == 1536 << 10
    assert names(copy) == ["a.txt", "b.txt", "link"] and not (copy / "link").is_symlink()
    (folder / "a.txt").unlink()
    client.sync(folder, copy, no_delete=True, **settings)
    assert "a.txt" in names(copy)

    (dataset,) = client.list_datasets()
    storage = dataset.copies[0]["storage"]
    assert client.sync(dataset, storage, dry_run=True)["changes"]["removed"] == 1
    client.sync(dataset, storage)
    assert names(copy) == ["b.txt", "link"]
    with pytest.raises(ValueError, match="filters"):
        client.sync(dataset, storage, include="*.txt")


# In two lists without an order, `*` in `exclude` has no effect beside an `include`, except that with `*/` in `include`
# the rules of rsync apply.
def test_filters_take_no_more_than_was_meant(client, folder, tmp_path):
    (folder / "keys").mkdir()
    (folder / "keys/id").write_text("secret")
    client.sync(folder, tmp_path / "disk/texts", include=["*/", "*.txt"], exclude="*")
    assert (tmp_path / "disk/texts/a.txt").exists() and not (tmp_path / "disk/texts/keys/id").exists()
    with pytest.raises(fluvial.CommandFailed, match=r"!a\.txt"):
        client.sync(folder, tmp_path / "disk/none", include="a.txt", exclude="*.txt")
    with pytest.raises(fluvial.CommandFailed, match="selects none"):
        client.sync(folder, tmp_path / "disk/none", include="*.png")

    client.sync(folder / "a.txt", f"{tmp_path}/disk/all.txt/")
    assert names(tmp_path / "disk/all.txt") == ["a.txt"]


def test_a_follower_returns_after_a_pass_and_refusals_name_parameters(client, folder, tmp_path):
    copy = tmp_path / "disk/copy"
    for _ in range(2):
        client.sync(folder, copy, follow=True, interval="1m")
    assert names(copy) == names(folder)
    (follower,) = client.list_runs()
    with pytest.raises(fluvial.OperationCancelled):
        follower.cancel().wait()
    renamed = folder.rename(tmp_path / "renamed")
    with pytest.raises(fluvial.CommandFailed, match=r"take_over=True.*no_delete=True"):
        client.sync(renamed, copy)
    with pytest.raises(fluvial.CommandFailed, match="work"):
        client.sync(folder, tmp_path / "other")


def test_locations_are_listed_and_compared(client, folder, tmp_path):
    assert [entry["path"] for entry in client.ls(folder)] == names(folder)
    other = shutil.copytree(folder, tmp_path / "other")
    (other / "a.txt").write_text("A.txt")
    assert [(row["path"], row["reason"]) for row in client.compare(folder, other)] == [("a.txt", "Different")]
    assert client.compare(folder, other, exclude="a.*") == []
    assert not client.list_datasets()


def test_keys_go_only_to_the_own_fleet(monkeypatch):
    given = {"AWS_REGION", "AWS_SECRET_ACCESS_KEY", "GITHUB_TOKEN"}
    for name in given:
        monkeypatch.setenv(name, "value")
    assert variables_to_send(False).keys() & given == {"AWS_REGION"}
    assert variables_to_send(True).keys() & given == given - {"GITHUB_TOKEN"}
