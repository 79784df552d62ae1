import base64
import json
import os
import pickle
import socket
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
import yaml
from support import cli, unique, until

import fluvial


@pytest.fixture
def user(fleet, dataset, tmp_path):
    """Somebody with whom `dataset` is shared. Their kubeconfig, token and CA are in `tmp_path`."""
    name = unique("user")
    cli("user", "create", name, "--token", "-f", tmp_path / "kubeconfig")
    cli("dataset", "share", dataset.name, "-n", dataset.namespace, "--with", name)
    config = yaml.safe_load((tmp_path / "kubeconfig").read_text())
    (tmp_path / "token").write_text(config["users"][0]["user"]["token"] + "\n")
    (tmp_path / "ca.crt").write_bytes(base64.b64decode(config["clusters"][0]["cluster"]["certificate-authority-data"]))

    def allowed():
        try:
            return fluvial.Client(tmp_path / "kubeconfig").get_dataset(dataset.name, dataset.namespace)
        except (fluvial.Forbidden, fluvial.Unauthorized):
            return None

    until(allowed)
    return name


# `FLUVIAL_CA_FILE` and `FLUVIAL_API_TOKEN_FILE` default to `ca.crt` and `token` in `/var/run/secrets/fluvial.io`. The
# token's file is read for each request, and `FLUVIAL_API_TOKEN` can stand for it.
def test_every_way_to_sign_in(fleet, dataset, user, tmp_path, monkeypatch):
    def check(client):
        assert client.get_dataset(dataset.name, dataset.namespace).files == 2
        with pytest.raises(fluvial.Forbidden, match=user):
            client.list_storages()

    token = (tmp_path / "token").read_text().strip()
    check(pickle.loads(pickle.dumps(fluvial.Client(server=fleet.server, token=token, ca_file=tmp_path / "ca.crt"))))
    check(fluvial.Client(token=token))

    config = yaml.safe_load((tmp_path / "kubeconfig").read_text())
    credential = json.dumps({"status": {"token": token, "expirationTimestamp": "2100-01-01T00:00:00Z"}})
    for way in ({"tokenFile": "token"}, {"exec": {"command": "echo", "args": [credential]}}):
        config["users"][0]["user"] = way
        (tmp_path / "other").write_text(json.dumps(config))
        check(fluvial.Client(tmp_path / "other"))

    monkeypatch.delenv("FLUVIAL_KUBECONFIG")
    monkeypatch.setattr("fluvial._config.POD_SECRETS", tmp_path)
    check(fluvial.Client())
    monkeypatch.setenv("FLUVIAL_SERVER", fleet.server)
    check(in_pod := fluvial.Client())
    with pytest.raises(fluvial.Unauthorized):
        fluvial.Client(server=fleet.server, ca_file=tmp_path / "ca.crt").list_datasets()
    (tmp_path / "token").write_text("rotated")
    with pytest.raises(fluvial.Unauthorized):
        in_pod.list_datasets()


def test_files_are_read_with_the_users_rights(client, dataset, source, user, tmp_path):
    private = client.create_dataset("private", source)
    fs = fluvial.FluvialFileSystem(tmp_path / "kubeconfig")
    assert fs.cat(dataset.url("readme")) == private.read_bytes("readme")
    for call in (fs.cat_file, fs.exists, fs.open):
        with pytest.raises(PermissionError, match=user):
            call(private.url("readme"))


@pytest.mark.parametrize("text", ["", "[]", "token: [hunter2", "contexts: hunter2\ncurrent-context: x", "\0"])
def test_a_broken_kubeconfig_is_named_and_not_quoted(tmp_path, text):
    (tmp_path / "broken").write_text(text)
    with pytest.raises(fluvial.ConfigError, match="broken is not a kubeconfig") as caught:
        fluvial.Client(tmp_path / "broken")
    assert "hunter2" not in str(caught.value)


def test_wrong_settings_say_what_to_do(fleet, tmp_path):
    for arguments, message in [
        ({"kubeconfig": tmp_path / "missing"}, "LocalFleet"),
        ({"context": "other"}, "no context 'other'"),
        ({"server": fleet.server.replace("https", "http")}, "https://HOST:PORT"),
        ({"server": fleet.server}, "not trusted"),
        ({"token": "two\nlines"}, "one line"),
        ({"ca_file": tmp_path / "missing"}, "cannot be loaded"),
        ({"kubeconfig": fleet.kubeconfig, "server": f"{fleet.server}/elsewhere"}, "not a Fluvial hub"),
    ]:
        with pytest.raises(fluvial.ConfigError, match=message):
            fluvial.Client(**arguments).list_datasets()
    with socket.socket() as closed, pytest.raises(fluvial.Unavailable, match="is it running"):
        closed.bind(("127.0.0.1", 0))
        fluvial.Client(server=f"https://127.0.0.1:{closed.getsockname()[1]}").list_datasets()


# The mounts, processes and cache engines of a `LocalFleet` keep running if Python is killed.
def test_a_fleet_ends_with_a_killed_kernel_and_keeps_its_state(fleet, tmp_path):
    directory = tmp_path / "my fleet's data"
    kernel = "import fluvial, os, sys; fluvial.LocalFleet(sys.argv[1]).client().create_dataset('kept'); os._exit(0)"
    subprocess.run([sys.executable, "-c", kernel, directory], check=True, timeout=120)
    pid = int((directory / "up.pid").read_text())

    def ended():
        try:
            return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE and psutil.Process(pid).num_threads() == 1
        except psutil.NoSuchProcess:
            return True

    until(ended)
    with fluvial.LocalFleet(directory) as again:
        assert again.members == ["local"]
        assert [dataset.name for dataset in fluvial.Client().list_datasets()] == ["kept"]
    again.stop()
    assert Path(os.environ["FLUVIAL_KUBECONFIG"]) == fleet.kubeconfig


def test_a_fleet_that_cannot_start_says_why(monkeypatch):
    with pytest.raises(fluvial.NotReady, match="My Lab"):
        fluvial.LocalFleet(members="My Lab")
    monkeypatch.setenv("FLUVIAL_BIN", "/missing/fluvial")
    with pytest.raises(fluvial.ConfigError, match="wheel"):
        fluvial.LocalFleet()
