"""A reader leaves an agent that has stopped answering, and waits for one that is only slow."""

import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from fluvial._fs import agent

SILENCE = 0.1


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    monkeypatch.setattr(agent, "SILENCE_SECONDS", SILENCE)


def agent_at(port, name=None):
    answer = {"bucket": "default", "prefix": "set/", "region": "us-east-1", "expiresAt": ""}
    item = {
        "cluster": "a",
        "url": f"http://127.0.0.1:{port}",
        "socket": name,
        "accessKeyId": "id",
        "secretAccessKey": "secret",
    }
    return agent.Agent(answer, item, agent.Pools())


@pytest.fixture
def server():
    """Sends half of a file, and the rest after the second ping. With `answers_pings` off, it never does."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Length", "4")
            self.end_headers()
            self.wfile.write(b"ab")
            if pings.acquire(timeout=5) and pings.acquire(timeout=5):
                self.wfile.write(b"cd")

        def do_HEAD(self):
            if running.answers_pings:
                self.send_error(403)
                pings.release()
            else:
                ended.wait(5)

        def log_message(self, *_):
            pass

    pings, ended = threading.Semaphore(0), threading.Event()
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as running:
        running.answers_pings = True
        threading.Thread(target=running.serve_forever, daemon=True).start()
        yield running
        ended.set()
        running.shutdown()


def test_a_slow_agent_is_waited_for(server):
    assert agent_at(server.server_port).read("root", "file", {}) == b"abcd"


def test_an_agent_that_stops_in_the_middle_of_a_file_is_left(server):
    server.answers_pings = False
    started = time.monotonic()
    assert agent_at(server.server_port).read("root", "file", {}) is None
    assert time.monotonic() - started < 4.5


def test_a_stopped_local_agent_is_waited_for_only_once(server, tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as silent:
        silent.bind(name := str(tmp_path / "s"))
        silent.listen()
        stopped, started = agent_at(server.server_port, name), time.monotonic()
        assert stopped.open("root", "file", fetch=True) is None
        assert stopped.read("root", "file", {}) is None
        assert time.monotonic() - started < 4.5
