"""What the command line's other commands do, from Python."""

import subprocess
from datetime import UTC, datetime

import httpx2
import pytest
import yaml
from support import s3fs, unique, until

import fluvial
from fluvial._config import trusting


def test_a_dataset_is_changed_found_and_removed(client, source, storage, tmp_path):
    (source / "outside").symlink_to("../storage")
    options = {"skip_unsupported": True}
    dataset = client.create_dataset("old", source, options=options, clusters="b", description=r"Photos in \pets")
    assert dataset.status["sourceCluster"] == "b" and [row["path"] for row in dataset.report()] == ["outside"]
    (source / "ÉCOLE [1].txt").write_text("new")
    dataset.set_source(source, exclude="readme")
    changes = {one["path"]: one["change"] for one in dataset.diff(1)}
    assert changes == {"ÉCOLE [1].txt": "added", "readme": "removed"} and dataset.diff(dataset) == []
    assert dataset.rename("new").wait().name == "new"
    [found] = client.search(r"\PETS photos", only="datasets", namespace=client.namespace)["datasets"]
    assert found["name"] == "new"
    assert [one["cluster"] for one in dataset.rank_clusters() if "its own" in one["reasons"][0]] == ["b"]

    plan = dataset.sync(storage, "copy", follow=True, dry_run=True).run().wait().status["plan"]
    assert plan["idleMonth"]["listings"] > 0
    run = dataset.sync(storage, "copy").run().wait(allow_left_out=True)
    until(lambda: "Complete" in [one["reason"] for one in run.events()])
    assert until(lambda: client.search("[1] école", namespace=client.namespace)["files"])[0]["path"] == "ÉCOLE [1].txt"
    assert client.search("àcole", namespace=client.namespace) == {"datasets": [], "files": []}
    assert [one["storage"] for one in client.cutover_lost(cluster="b", namespace=client.namespace, dry_run=True)] == [
        storage.name
    ]
    assert client.cutover_lost(cloud="none") == []
    with pytest.warns(fluvial.FluvialWarning) as warned:
        assert "would be deleted" in dataset.plan_delete()
    assert warned[0].filename == __file__
    assert (copied := tmp_path / "storage/copy/train/numbers.txt").exists()
    dataset.delete(remove_copies=True)
    assert client.list_datasets() == [] and not copied.exists()


def test_keys_are_replaced_without_being_arguments(client, s3, monkeypatch):
    lines, run = [], subprocess.run
    monkeypatch.setattr(subprocess, "run", lambda words, **options: lines.append(words) or run(words, **options))
    wrong = s3 | {"secret_access_key": "wrong"}
    storage = client.create_storage(
        unique("s"), "s3://bucket/set", cluster="a", options=wrong, check=False, price_per_gb_month=1, check_every="1h"
    )
    assert not storage.diagnose()["ok"]
    storage.set(cluster="b", options=s3)
    assert storage.cluster == "b" and lines and s3["secret_access_key"] not in str(lines)
    assert client.export_catalog(storage, name="all")["tables"]["clusters"]["rows"] == 2
    assert s3fs(s3).exists("bucket/set/_catalog/all/_SUCCESS")


def test_users_grants_and_the_audit_log(fleet, client, tmp_path):
    name, head = client.namespace, client.audit_head()
    file = client.create_user(name, tmp_path / "user", groups="lab", token=True)
    user = fluvial.Client(fleet.kubeconfig, token=yaml.safe_load(file.read_text())["users"][0]["user"]["token"])
    with pytest.raises(fluvial.CommandFailed, match="forbidden"):
        user.allow(name, clusters="*")
    client.revoke_user(name)
    assert "client-key-data" in client.issue_kubeconfig(name, file, ttl=600).read_text()
    with pytest.raises(ValueError, match="invalid duration"):
        client.audit(since="yesterday")
    client.verify_audit(head)

    client.allow(name, clusters={"gpu": "yes"}, folders=f"a:{tmp_path}")
    access = client.get_resource("AccessGrant", name)
    assert access.spec["clusters"] == ["a"] and "gpu" in str(access.spec["clusterSelector"])
    access.delete()
    grant = client.create_grant(name, clusters="a", uris="s3://raw", namespaces=name, write=True)
    grant.delete()
    assert grant.spec["locations"] == [{"uri": "s3://raw", "write": True}]


def test_the_fleet(client, tmp_path):
    assert {one["name"] for one in client.status()["clusters"]} == {"a", "b"}
    assert "there is no such cluster" in [one["problem"] for one in client.doctor(clusters="typo")]
    assert [hub["name"] for hub in client.list_hubs()] == ["hub-1"] and "authority" in client.hub_keys()
    with pytest.raises(fluvial.CommandFailed, match="the last one"):
        client.remove_hub("hub-1")
    assert client.create_token(reusable=True, names="edge-*", max_clusters=2)["token"].startswith("fluvial.")
    [token] = [one for one in client.list_resources("JoinToken") if "edge-*" in str(one.spec)]
    token.delete()

    hook = client.create_hook("hook", ca_file=tmp_path / "ca")
    with httpx2.Client(verify=trusting((tmp_path / "ca").read_text()), trust_env=False, timeout=90) as sender:
        until(lambda: sender.post(hook["url"], params={"token": hook["token"]}, json={"Records": []}).is_success)


@pytest.mark.filterwarnings("ignore::fluvial.FluvialWarning")
def test_the_hub_takes_every_setting(client):
    flow = client.flow("later").cutover("far", relocate_tables=True, storage_class="STANDARD_IA", restore_archived=True)
    [run] = client.apply(flow.to_manifest("trial"), dry_run=True)
    assert [run.spec[key] for key in ("relocateTables", "storageClass", "restoreArchived")] == [
        True,
        "STANDARD_IA",
        "bulk",
    ]
    assert client.list_runs() == []
    end = datetime(2099, 1, 1, tzinfo=UTC)
    spec = client.create_placement(
        "p", datasets="later", tolerate="gpu", on_demand=True, expires_at=end, expire_after_idle="1d"
    ).spec
    assert (spec["expiresAt"], spec["clusters"]["tolerations"]) == ("2099-01-01T00:00:00Z", ["gpu"])
