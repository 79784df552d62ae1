import re
from pathlib import Path

import httpx2
import pytest

import fluvial
from fluvial import _protocol
from fluvial._protocol import PROTOCOL, PROTOCOL_HEADER, mismatch


def test_the_number_is_that_of_the_program():
    source = (Path(__file__).parents[3] / "model/base/src/compatibility.rs").read_text()
    assert re.findall(r"pub const PROTOCOL: u32 = (\d+);", source) == [str(PROTOCOL)]


def test_only_a_hub_that_has_changed_nothing_is_refused():
    def problem(method, path, code, text="", number=None):
        headers = {PROTOCOL_HEADER: str(number)} if number else {}
        request = httpx2.Request(method, f"https://hub{path}")
        return mismatch("H", httpx2.Response(code, headers=headers, text=text, request=request))

    assert problem("GET", "/version", 200, "v1.34.0+fluvial.0.6.0").endswith(": upgrade the hub at H")
    assert problem("POST", "/apis", 426, number=PROTOCOL + 1).endswith(": upgrade the Python SDK")
    assert problem("GET", "/apis", 200, number=PROTOCOL) is None
    assert problem("GET", "/version", 200, "v1.34.0") is None, "a Kubernetes API server"
    assert problem("GET", "/apis", 502, "<html>") is None, "a proxy"
    assert problem("POST", "/apis", 201) is None, "the write was carried out"


def test_a_hub_with_another_number_is_refused(fleet, monkeypatch):
    monkeypatch.setattr(_protocol, "PROTOCOL", PROTOCOL + 1)
    with pytest.raises(fluvial.ConfigError, match=f"uses protocol {PROTOCOL}, but .*: upgrade the hub"):
        fluvial.Client(fleet.kubeconfig).list_datasets()
