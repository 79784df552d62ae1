"""The package knows the same URI schemes as the program's table of backends."""

import re
from pathlib import Path

import pytest

from fluvial._specs import _SCHEMES, location_uri

TABLE = Path(__file__).parents[3] / "model/base/src/storage/backends/table.rs"
# The package takes a mistyped URI with one of these schemes for a folder.
LOCAL = {"file", "local"}
# fsspec's name for `gs`. The program has no such scheme, but the text is no folder either.
FOREIGN = {"gcs"}


def schemes_of_the_program():
    values = re.findall(r'\b(?:scheme|aliases): ("[^"]*"|&\[[^\]]*\])', TABLE.read_text())
    return set(re.findall(r'"([^"]*)"', " ".join(values)))


def test_the_schemes_are_those_of_the_table_of_backends():
    expected = (schemes_of_the_program() - LOCAL) | FOREIGN
    assert set(_SCHEMES.split("|")) == expected, f"make _SCHEMES in _specs.py agree with {TABLE}"


def test_a_mistyped_uri_of_a_remote_backend_never_becomes_a_folder():
    for scheme in schemes_of_the_program() - LOCAL:
        for separator in (":", ":/", "//"):
            with pytest.raises(ValueError, match=f"did you mean {scheme}://archive"):
                location_uri(f"{scheme}{separator}archive")
