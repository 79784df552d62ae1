"""A dataset's front page: its owner, readers, tables and README, and digests without a copy."""

from datetime import UTC, datetime

import pandas as pd
import pytest
from support import until

import fluvial

TRIPS = pd.DataFrame({"year": [2025, 2026, 2026], "km": [1, 4, 9], "email": ["a", "b", "c"]})


@pytest.fixture
def files(tmp_path):
    (tmp_path / "trips").mkdir()
    TRIPS.to_parquet(tmp_path / "trips/rides", partition_cols=["year"])
    (tmp_path / "trips/README.md").write_text("# Taxi rides\n")
    return tmp_path / "trips"


# `about` waits up to a minute for the tables, and `about.contents_message` says why they are not described.
def test_about_waits_for_the_tables(client, files):
    trips = client.create_dataset("trips", files, description="Rides", owner="mobility")
    trips.share("ada", groups="lab")
    about = trips.about()
    assert (about.owner, about.description, about.version) == ("mobility", "Rides", 1)
    assert (about.contents_state, about.contents_version) == ("Described", 1)
    assert about.changed <= datetime.now(UTC)
    assert {fluvial.Reader("User", "ada"), fluvial.Reader("Group", "lab")} <= set(about.readers)
    assert about.readme == fluvial.Readme("README.md", "# Taxi rides\n", False)
    assert not about.lacks_columns
    [table] = about.tables
    assert (table.path, table.format, table.files, table.rows, table.partitions) == ("rides", "parquet", 2, 3, 2)
    assert table.size == sum(file.stat().st_size for file in (files / "rides").rglob("*.parquet"))
    partitions = {column.name: column.partition for column in table.columns}
    assert partitions == {"km": None, "email": None, "year": ("2025", "2026")}
    assert len(pd.read_parquet(trips.url(table.load_path))) == 3
    assert f"fluvial://{client.namespace}/trips" in about.python


def test_a_damaged_file_is_named(client, files):
    (files / "broken.parquet").write_bytes(b"PAR1 and nothing else")
    about = client.create_dataset("trips", files).about()
    assert (list(about.skipped), about.skipped_files) == (["broken.parquet"], 1)
    assert [table.rows for table in about.tables] == [3]
    assert about.lacks_columns
    with pytest.warns(fluvial.FluvialWarning, match=f"incomplete.*{client.namespace}/trips") as warned:
        client.query("select name from columns where namespace = ?", client.namespace)
    assert warned[0].filename == __file__


def test_changed_columns_are_named(client, tmp_path):
    trips = client.create_dataset("trips", tmp_path / "trips", writable=True)
    TRIPS.to_parquet(trips.url("rides.parquet"))
    before = trips.about()
    types = {column.name: column.type for column in before.tables[0].columns}
    assert trips.column_changes(before.version) == []
    TRIPS.drop(columns="email").assign(km=1.5, tip=1).to_parquet(tmp_path / "trips/rides.parquet")
    changes = {change.column: change for change in trips.column_changes(before.version)}
    assert changes.keys() == {"email", "km", "tip"}
    assert changes["email"] == fluvial.ColumnChange("rides.parquet", "email", None, types["email"])
    assert changes["tip"] == fluvial.ColumnChange("rides.parquet", "tip", types["km"], None)
    assert changes["km"].old_type == types["km"] != changes["km"].type
    assert trips.at(before.version).about().tables == before.tables
    with pytest.raises(fluvial.NoSuchVersion):
        trips.column_changes("typo")


def test_reading_the_contents_can_be_turned_off(client, files):
    trips = client.create_dataset("trips", files, read_contents=False)
    assert trips.about().contents_state == "Off"
    with pytest.raises(fluvial.NotReady, match="cannot be compared"):
        trips.column_changes(1)
    assert trips.set_read_contents(True).about().tables
    assert trips.set_read_contents(False).about().contents_state == "Off"


def test_a_wait_for_the_tables_ends_at_its_deadline(dataset, monkeypatch):
    request = dataset._hub.request

    def pending(method, path, *body, **query):
        return {"contentsState": "Pending"} if path.endswith("/about") else request(method, path, *body, **query)

    monkeypatch.setattr(dataset._hub, "request", pending)
    assert dataset.about(timeout=0.2).contents_state == "Pending"
    with pytest.raises(fluvial.Timeout, match="not read"):
        dataset.column_changes(1, timeout=0.2)


def test_the_creator_is_the_owner_until_another_is_named(dataset):
    creator = dataset.manifest["metadata"]["annotations"]["fluvial.io/creator"]
    assert dataset.owner == dataset.about().owner == creator
    assert dataset.set_owner("Data team").owner == dataset.about().owner == "Data team"
    assert dataset.set_owner(None).owner == creator


def test_digests_are_computed_in_place(client, dataset, source):
    (source / "twin").write_text("hello")
    dataset.rescan(digests=True)
    assert dataset.copies == []
    sql = "select path, digest from files where namespace = ? and digest is not null"
    digests = dict(until(lambda: client.query(sql, client.namespace).rows))
    assert digests["readme"] == digests["twin"] != digests["train/numbers.txt"]


@pytest.mark.parametrize("is_handled", [False, True])
def test_a_problem_with_digests_is_told(dataset, monkeypatch, is_handled):
    update = dataset._update

    def with_a_problem(manifest):
        request = manifest["metadata"]["annotations"].get("fluvial.io/digests-requested")
        manifest["status"]["contents"] = {"digestsProblem": "unreadable", "digestsHandled": is_handled and request}
        manifest["status"]["rescanHandled"] = request
        return update(manifest)

    monkeypatch.setattr(dataset, "_update", with_a_problem)
    expected = pytest.warns(fluvial.FluvialWarning) if is_handled else pytest.raises(fluvial.Timeout)
    with expected as told:
        dataset.rescan(digests=True, timeout=2)
    assert "unreadable" in str(told[0].message if is_handled else told.value)
