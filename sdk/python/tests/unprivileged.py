"""What a user without root does on a fleet of their own. `test_writing.py` runs it."""

import os
import subprocess
import sys

import pandas as pd

import fluvial

WRITER = """
import fluvial
import pandas as pd
pd.DataFrame({"year": [1, 2], "fare": [3.0, 9.0]}).to_parquet("fluvial://default/out/fares", partition_cols=["year"])
"""

assert os.geteuid() != 0
with fluvial.LocalFleet(), fluvial.Client() as client:
    out = client.create_dataset("out", "new", writable=True)
    subprocess.run([sys.executable, "-c", WRITER], check=True)
    assert out.refresh().files == 2
    assert pd.read_parquet(out.url("fares")).fare.sum() == 12
    with out.fs.transaction, out.open("runs/last.ckpt", "wb") as file:
        file.write(b"weights")
    assert out.read_bytes("runs/last.ckpt") == b"weights"
