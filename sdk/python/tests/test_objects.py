import asyncio

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from support import needs_root, run_page

import fluvial


# The status counts up to 100,000 named objects as `files`.
def test_objects_by_name(vineyard_socket):
    objects, other = fluvial.Objects(vineyard_socket), fluvial.Objects(vineyard_socket.parent)
    names = sorted(["a b", "ü", "a/b", "a.b", *(f"part-{n}" for n in range(9))])
    for name in names:
        objects.put(name, name)
    assert [other.get(name) for name in other.names()] == other.names() == names
    assert len(other.names("part-*")) == 9

    frame = pd.DataFrame({"x": [1, 2], "y": [0.5, 1.5], "text": ["a", "b"]})
    for value in (frame, frame[["x", "y"]], frame[["x", "y"]].set_index("x")):
        objects.put("frame", value)
        pd.testing.assert_frame_equal(other.get("frame"), value)
    for value in (pa.table(frame), [1], 2**70, 0.5, b"bytes", {"a": [1, 2]}, None):
        objects.put("value", value)
        assert other.get("value") == value
    # Together these exceed the server's memory, so replaced values must be freed.
    for number in range(12):
        objects.put("array", np.full(1 << 20, number))
    assert np.shares_memory(objects.get("array"), other.get("array"))
    with pytest.raises(fluvial.NotReady, match="no room"), pytest.warns(UserWarning):
        objects.put("array", np.zeros(9 << 20))
    assert asyncio.run(fluvial.AsyncObjects(vineyard_socket).get("array"))[-1] == 11

    objects.delete("array")
    for call in (objects.get, objects.delete):
        with pytest.raises(fluvial.NotFound, match="array"):
            call("array")
    with pytest.raises(ValueError, match="name"):
        objects.put(frame, "swapped")


def test_finding_the_socket(dataset, vineyard_socket, tmp_path, monkeypatch):
    with pytest.raises(fluvial.NotReady, match="VINEYARD_IPC_SOCKET"):
        dataset.objects.names()
    with pytest.raises(fluvial.NotReady, match="does not answer"):
        fluvial.Objects(tmp_path).names()
    monkeypatch.setenv("FLUVIAL_DATA", str(vineyard_socket.parent))
    fluvial.Objects().put("one", 1)
    monkeypatch.setenv("VINEYARD_IPC_SOCKET", str(vineyard_socket))
    assert dataset.objects.names() == ["one"]


@needs_root
def test_manual(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FLUVIAL_KUBECONFIG", "")
    run_page("docs/guides/python.md", lambda block: "vineyard" in block, fluvial=fluvial, fleet=fluvial.LocalFleet())
