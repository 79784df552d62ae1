import json
import select
import socket
import socketserver
import threading

import pytest
import yaml
from support import cli, running

import fluvial
from fluvial._program import find_program


def free_address():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


def test_calls_go_on_to_the_next_hub(tmp_path, monkeypatch):
    kubeconfig, addresses = tmp_path / "kubeconfig", [free_address() for _ in range(3)]
    monkeypatch.setenv("FLUVIAL_KUBECONFIG", str(kubeconfig))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "command-line"))

    def hub(number):
        place = ["--data-dir", tmp_path / f"hub-{number}"]
        if number == 0:
            cli("hub", "init", *place, "--listen", addresses[0], "--kubeconfig", kubeconfig)
        else:
            cli("status", "--wait")
            token = cli("token", "create", "--hub")
            cli("hub", "join", *place, "--listen", addresses[number], "--hub", addresses[0], "--token", token)
        return running([find_program(), "hub", "run", *place], tmp_path / f"hub-{number}.log")

    with hub(0) as first, hub(1), hub(2):
        cli("status", "--wait", "--hubs", "3")
        cli("kubeconfig", "-o", tmp_path / "listed")
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "learned"))
        client = fluvial.Client()
        assert client.list_datasets() == []
        first.terminate()
        first.wait()
        assert client.list_datasets() == []
        fluvial.Client().create_dataset("later", "s3://bucket/later", wait=False)

        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "empty"))
        with pytest.raises(fluvial.Unavailable, match="is it running"):
            fluvial.Client().list_datasets()
        listed = yaml.safe_load((tmp_path / "listed").read_text())["clusters"][0]["cluster"]["extensions"]
        assert all(address in json.dumps(listed) for address in addresses)
        assert [dataset.name for dataset in fluvial.Client(tmp_path / "listed").list_datasets()] == ["later"]


def test_calls_pass_by_dead_hubs_behind_one_address(tmp_path, monkeypatch):
    kubeconfig = tmp_path / "kubeconfig"
    address = free_address()
    dead = [1, 2]

    class Balancer(socketserver.BaseRequestHandler):
        def handle(self):
            if dead and dead.pop():
                self.request.makefile("rb").read()
                return
            with socket.create_connection(tuple(address.split(":"))) as hub:
                other = {hub: self.request, self.request: hub}
                while data := (sender := select.select(other, [], [])[0][0]).recv(65536):
                    other[sender].sendall(data)

    monkeypatch.setenv("FLUVIAL_KUBECONFIG", str(kubeconfig))
    place = ["--data-dir", tmp_path / "hub"]
    cli("hub", "init", *place, "--listen", address, "--kubeconfig", kubeconfig)
    with (
        socketserver.ThreadingTCPServer(("127.0.0.1", 0), Balancer) as balancer,
        running([find_program(), "hub", "run", *place], tmp_path / "hub.log"),
    ):
        cli("status", "--wait")
        threading.Thread(target=balancer.serve_forever, daemon=True).start()
        kubeconfig.write_text(kubeconfig.read_text().replace(address, f"127.0.0.1:{balancer.server_address[1]}"))
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "empty"))
        with fluvial.Client() as client:
            assert client.list_datasets() == []
        balancer.shutdown()
    assert not dead
