"""Calls a pickled function inside a DataProcess. This file is sent as the script, so it uses the standard library only.

A small JSON value is written to the result file, where later steps can use it. Any other value goes through the log,
pickled, and the result file gets its checksum.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import pickle
import sys
import tempfile
import zlib
from pathlib import Path

PICKLED = "pickle:"
LOG_PREFIX = "\x1efluvial-result:"
MAX_INLINE_BYTES = 4096
# The limit for a pickled result. In base64, it stays below the 10 MiB at which a kubelet rotates a log.
MAX_RESULT_BYTES = 6 << 20
# Short enough for each line to be one atomic write, even to a pipe.
LINE_LENGTH = 3072


def is_json(value: object) -> bool:
    """Whether a value keeps its types through a round trip in JSON."""
    if type(value) is dict:
        return all(type(key) is str and is_json(item) for key, item in value.items())
    if type(value) is list:
        return all(map(is_json, value))
    return value is None or type(value) in (bool, int, float, str)


def publish(value: object) -> str:
    """Publishes a return value, through the log if necessary, and returns the text for the result file."""
    try:
        if is_json(value) and len(text := json.dumps(value)) <= MAX_INLINE_BYTES:
            return text
    except (RecursionError, ValueError):
        pass  # Cycles and huge integers can still be pickled.
    import cloudpickle

    data = zlib.compress(cloudpickle.dumps(value))
    if len(data) > MAX_RESULT_BYTES:
        sys.exit(f"the result has {len(data)} bytes compressed, over {MAX_RESULT_BYTES}: write it to a dataset instead")
    tag, text = hashlib.sha256(data).hexdigest(), base64.b64encode(data).decode()
    for start in range(0, len(text), LINE_LENGTH):
        os.write(1, f"{LOG_PREFIX}{tag}:{start}:{text[start : start + LINE_LENGTH]}\n".encode())
    return PICKLED + tag


def main(version: str, libraries: str, call: str) -> None:
    here = f"{sys.version_info.major}.{sys.version_info.minor}"
    if here != version:
        sys.exit(f"the function needs Python {version}, but {sys.executable} is {here}: pass interpreter= or image=")
    with tempfile.NamedTemporaryFile(suffix=".zip") as archive:
        archive.write(base64.b64decode(libraries))
        archive.flush()
        sys.path.insert(0, archive.name)
        try:
            function, args, kwargs = pickle.loads(zlib.decompress(base64.b64decode(call)))
            value = function(Path(os.environ["FLUVIAL_DATA"]), *args, **kwargs)
        except ModuleNotFoundError as error:
            error.msg = (
                f"{error.msg} in the cluster: install it there or, if it is your own, import it outside the function "
                f"and pass include=[{error.name}]"
            )
            raise
        if hasattr(value, "cr_frame"):
            import asyncio

            value = asyncio.run(value)
        Path(os.environ["FLUVIAL_RESULT"]).write_text(publish(value))
