"""`Client.cutover` and `Client.verify_old_source`, which name only the two locations."""

import pytest

import fluvial


def test_a_folder_moves_with_its_late_writes_and_back(client, tmp_path):
    old, new = tmp_path / "old", tmp_path / "disk/new"
    old.mkdir()
    (old / "a").write_text("first")
    assert client.cutover(old, new, dry_run=True)["changes"]["added"] == 1
    assert not new.exists()
    assert client.cutover(old, new)["reason"] == "CutOver"

    (old / "late").write_text("later")
    with pytest.raises(fluvial.CommandFailed, match="1 added"):
        client.verify_old_source(old, new)
    assert client.verify_old_source(old, new, repair=True)["changes"]["added"] == 1
    assert (new / "late").read_text() == "later"
    assert client.verify_old_source(old)["reason"] == "Verified"

    (new / "a").write_text("edited")
    with pytest.raises(fluvial.CommandFailed, match="would abandon"):
        client.cutover(old, new, undo=True)
    client.sync(new, old, delete_foreign=True)
    assert client.cutover(old, new, undo=True)["reason"] == "Undone"
    assert (old / "a").read_text() == "edited"
