"""Servers and helpers for the tests and the benchmark."""

import importlib
import os
import re
import select
import socket
import socketserver
import subprocess
import threading
import time
import uuid
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from fluvial._program import find_program

CI = os.environ.get("CI") == "true"
needs_root = pytest.mark.skipif(os.geteuid() != 0 and not CI, reason="mounts and processes need root")


def optional(module):
    return importlib.import_module(module) if CI else pytest.importorskip(module)


def unique(prefix):
    return f"{prefix}-{uuid.uuid4().hex[:8]}"


def until(condition, timeout=90):
    deadline = time.monotonic() + timeout
    while not (value := condition()):
        assert time.monotonic() < deadline, f"still false after {timeout} s"
        time.sleep(0.05)
    return value


def cli(*arguments):
    return subprocess.check_output([find_program(), *arguments], text=True, timeout=90)


def refusal(*arguments):
    """The error of a command that must fail."""
    done = subprocess.run([find_program(), *arguments], capture_output=True, text=True, timeout=90)
    assert done.returncode != 0, done.stdout
    return done.stderr


@contextmanager
def running(command, log, **options):
    with open(log, "wb") as output, subprocess.Popen(command, stdout=output, stderr=output, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def minio(directory):
    """Yields the options for a server with the bucket `bucket`."""
    (directory / "data/bucket").mkdir(parents=True)
    key, secret, log = unique("key"), unique("secret"), directory / "log"
    env = {"MINIO_ROOT_USER": key, "MINIO_ROOT_PASSWORD": secret, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    command = ["minio", "server", "--address", "127.0.0.1:0", directory / "data"]
    with running(command, log, env=env | {"HOME": directory, "PATH": os.environ["PATH"]}):
        endpoint = until(lambda: re.search(r"API: (http://127.0.0.1:\d+)\s", log.read_text()))[1]
        yield {"endpoint": endpoint, "access_key_id": key, "secret_access_key": secret}


def s3fs(options):
    return importlib.import_module("s3fs").S3FileSystem(
        endpoint_url=options["endpoint"],
        key=options["access_key_id"],
        secret=options["secret_access_key"],
        client_kwargs={"region_name": "us-east-1"},
    )


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards to a server on this machine after a `delay`, counts its bytes, and drops connections while `down`."""

    daemon_threads, request_queue_size, delay = True, 128, 0
    # If set, the proxy goes down once, in place of passing on the reply to a request that begins with these bytes.
    fails_after = None

    def __init__(self, server):
        super().__init__(("127.0.0.1", 0), None)
        self.target = ("127.0.0.1", int(server.rpartition(":")[2]))
        self.url = f"https://127.0.0.1:{self.server_address[1]}"
        self.down, self.refused, self.received = False, 0, 0
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def finish_request(self, client, _):
        if self.down:
            self.refused += 1
            return
        with suppress(OSError), socket.create_connection(self.target) as hub:
            for end in (client, hub):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            loses_reply = False
            while not self.down:
                for source in select.select([client, hub], [], [], 0.02)[0]:
                    if self.down or not (data := source.recv(1 << 16)):
                        return
                    if source is hub and loses_reply:
                        self.down, self.fails_after = True, None
                        return
                    loses_reply |= bool(self.fails_after) and data.startswith(self.fails_after)
                    self.received += len(data) if source is hub else 0
                    if self.delay and source is client:
                        time.sleep(self.delay)
                    (client if source is hub else hub).sendall(data)

    def outage(self):
        """Stays down until a client has tried to reconnect."""

        def recover():
            until(lambda: self.refused)
            self.down = False

        self.refused, self.down = 0, True
        threading.Thread(target=recover, daemon=True).start()


@contextmanager
def behind_a_proxy(client, s3, name):
    """A writable dataset in a bucket, and the proxy in front of its store."""
    with Proxy(s3["endpoint"]) as store:
        options = s3 | {"endpoint": store.url.replace("https", "http")}
        url = f"s3://bucket/{client.namespace}/{name}"
        yield client.create_dataset(name, url, options=options, writable=True), store
        store.down = True
        store.shutdown()


class Files:
    """A PyTorch dataset."""

    def __init__(self, read, names):
        self.read, self.names = read, names

    def __len__(self):
        return len(self.names)

    def __getitem__(self, index):
        return self.read(self.names[index])


ROOT = Path(__file__).parents[3]


def run_page(page, is_wanted=bool, **scope):
    """Runs the blocks of Python on a page of the manual, and returns their variables."""
    text, scope = (ROOT / page).read_text(), {"__name__": "__main__", **scope}
    blocks = [block for block in re.finditer(r"```python\n(.*?)```", text, re.DOTALL) if is_wanted(block[1])]
    assert blocks
    for block in blocks:
        exec(compile("\n" * text.count("\n", 0, block.start(1)) + block[1], ROOT / page, "exec"), scope)
    return scope
