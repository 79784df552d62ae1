"""The hub's ranked search."""

import pytest
from support import until

import fluvial


@pytest.fixture(autouse=True)
def without_the_program(fleet, monkeypatch):
    monkeypatch.setattr("fluvial._program.run", None)


def test_the_best_hit_is_first_and_says_where_it_matched(client, source):
    client.create_dataset("a-copy-of-customers", source)
    client.create_dataset("customers", source, description="Clients de la Société")

    def names(text, **options):
        return [one["name"] for one in client.search(text, namespace=client.namespace, **options)["datasets"]]

    until(lambda: len(names("customers")) == 2)
    assert names("customers") == ["customers", "a-copy-of-customers"]
    assert names("customers", limit=1) == ["customers"]
    assert names("customers", only="files") == []
    found = client.search("SOCIETE")
    assert found.keys() == {"datasets", "files"}
    [hit] = found["datasets"]
    assert (hit["namespace"], hit["name"], hit["files"]) == (client.namespace, "customers", 2)
    assert [match["field"] for match in hit["matches"]] == ["description"]
    assert client.search("societe", namespace="default")["datasets"] == []
    with pytest.raises(ValueError, match="only"):
        client.search("customers", only="tables")


def test_files_of_earlier_versions_are_found_on_request(client, dataset, source):
    def files(text, **options):
        found = client.search(text, only="files", namespace=client.namespace, **options)["files"]
        return [(one["dataset"], one["path"]) for one in found]

    (source / "readme").rename(source / "manual")
    dataset.rescan()
    assert until(lambda: files("manual")) == [("numbers", "manual")]
    assert files("readme") == []
    assert until(lambda: files("readme", all_versions=True)) == [("numbers", "readme")]


def test_the_hubs_warnings_reach_the_caller(client, monkeypatch):
    answer = {"datasets": [], "files": [], "moreDatasets": False, "moreFiles": False, "warnings": ["not indexed yet"]}
    monkeypatch.setattr(client._hub, "request", lambda *_, **__: answer)
    with pytest.warns(fluvial.FluvialWarning, match="not indexed yet") as warned:
        assert client.search("words") == {"datasets": [], "files": []}
    assert warned[0].filename == __file__
