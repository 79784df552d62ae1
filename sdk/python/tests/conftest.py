"""A real fleet for each module, and one MinIO for all. Each test has a namespace of its own."""

import gc
import os
import socket
import tempfile
from pathlib import Path

import pytest
from support import Proxy, minio, optional, running, unique, until

import fluvial

# By default, the collector walks the objects of PyTorch and pandas again and again while they are imported.
gc.set_threshold(100_000)


@pytest.fixture(scope="session", autouse=True)
def environment(tmp_path_factory):
    """Keeps the user's settings out, and the libraries off the network."""
    with pytest.MonkeyPatch.context() as patch:
        for name in os.environ.keys() - {"FLUVIAL_BIN"}:
            if name.startswith(("FLUVIAL_", "AWS_", "S3_", "VINEYARD_", "KUBERNETES_", "HF_", "XDG_", "JUPYTER")):
                patch.delenv(name)
        patch.setenv("HOME", str(tmp_path_factory.mktemp("home")))
        patch.setenv("HF_HUB_OFFLINE", "1")
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        patch.setenv("OMP_NUM_THREADS", "1")
        patch.setattr("fluvial._config.POD_SECRETS", tmp_path_factory.mktemp("pod"))
        yield


@pytest.fixture(scope="module")
def fleet(environment):
    """A new one is cheaper than one that keeps looking after all that earlier tests have left."""
    with fluvial.LocalFleet(members=["a", "b"]) as fleet:
        yield fleet


@pytest.fixture
def client(fleet):
    with fleet.client(unique("test")) as client:
        client.create_namespace(client.namespace)
        yield client


@pytest.fixture
def granted(client):
    """Lets the hub choose among all clusters and Storages for the namespace."""
    client.allow(client.namespace, clusters="*", storages="*", folders="*:/")


@pytest.fixture
def source(tmp_path):
    (tmp_path / "source/train").mkdir(parents=True)
    (tmp_path / "source/train/numbers.txt").write_text("1\n2\n3\n")
    (tmp_path / "source/readme").write_text("hello")
    return tmp_path / "source"


@pytest.fixture
def dataset(client, source):
    return client.create_dataset("numbers", source)


@pytest.fixture
def storage(client, tmp_path):
    # It stays for the rest of the module, and would be checked every five seconds.
    return client.create_storage(unique("storage"), tmp_path / "storage", cluster="b", check=False, check_every="1h")


@pytest.fixture(scope="session")
def s3(tmp_path_factory):
    with minio(tmp_path_factory.mktemp("minio")) as options:
        yield options


@pytest.fixture
def proxy(fleet):
    with Proxy(fleet.server) as proxy:
        yield proxy
        proxy.down = True
        proxy.shutdown()


@pytest.fixture
def vineyard_socket():
    program = Path(optional("vineyard.bdist").__path__[0], "vineyardd")
    # A socket's path must be short.
    with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as probe:
        path = Path(directory, "vineyard.sock")
        with running([program, "--meta=local", "--rpc=false", "--size=64Mi", f"--socket={path}"], f"{directory}/log"):
            until(lambda: probe.connect_ex(str(path)) == 0)
            yield path
