"""`Client.backup` and `Client.restore` with directories."""

import pytest

import fluvial


def test_a_directory_is_backed_up_listed_and_restored(client, tmp_path):
    work, vault = tmp_path / "work", tmp_path / "vault"
    work.mkdir()
    for name in ("a.txt", ".env"):
        (work / name).write_text(name)
    first = client.backup(work, vault, password="word", exclude=".env")
    with pytest.raises(fluvial.CommandFailed, match="password is wrong"):
        client.backup(work, vault, password="guess", exclude=".env")
    (work / "a.txt").write_text("changed")
    second = client.backup(work, vault, exclude=".env")
    assert second.spec == first.spec

    client.get_repository(first.spec["repository"]).delete()
    assert [snapshot["files"] for snapshot in client.snapshots(vault, password="word")] == [1, 1]
    client.restore(vault, tmp_path / "old", password="word", snapshot=first.status["snapshot"]["id"])
    client.restore(vault, tmp_path / "new")
    assert [(tmp_path / name / "a.txt").read_text() for name in ("old", "new")] == ["a.txt", "changed"]
    client.get_repository(first.spec["repository"]).delete()
