"""Run by the release test, in an environment that has the wheel, no PATH and no settings."""

import sys
import tempfile
from pathlib import Path

import fsspec

assert fsspec.get_filesystem_class("fluvial"), "the entry point must work before any import"
fluvial = sys.modules["fluvial"]
assert Path(fluvial.__file__).is_relative_to(sys.prefix)
assert Path(fluvial.__file__).with_name("py.typed").exists()

with tempfile.TemporaryDirectory() as source, fluvial.LocalFleet(), fluvial.Client() as client:
    Path(source, "hello.txt").write_text("hello")
    with fsspec.open(client.create_dataset("greetings", source).url("hello.txt"), "rt") as file:
        assert file.read() == "hello"
