"""`just bench python`: Parquet columns, small files and a model, beside s3fs on the same bucket and local files.

BENCH_SIZE is `full` (1 GiB files and 10,000 images) or `small`. Every reader's result must equal the local one.
"Cold" is a new fleet with empty caches for each measurement. Each reader has read one other file before, so signing in
and connecting are not timed. The readers take turns going first, after one untimed round that warms the page cache.
Images are read and checksummed but not decoded, which would hide the differences.
"""

import functools
import os
import statistics
import tempfile
import time
import warnings
import zlib
from contextlib import contextmanager, nullcontext
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import torch
from safetensors.torch import load_file, save_file
from support import Files, minio, s3fs

import fluvial

FILE_BYTES, IMAGES = {"small": (64 << 20, 1000), "full": (1 << 30, 10_000)}[os.environ.get("BENCH_SIZE", "full")]
ROUNDS = int(os.environ.get("BENCH_ROUNDS", "4"))
IMAGE_BYTES, COLUMNS, ROW_GROUPS = 100_000, 32, 8
NAMES = [f"images/{number % 10}/{number}.jpg" for number in range(IMAGES)]


def generate(directory):
    rng = np.random.default_rng(0)
    for name in NAMES:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(rng.bytes(IMAGE_BYTES))
    (directory / "readme").write_text("benchmark")
    rows = FILE_BYTES // 8 // COLUMNS
    columns = {f"c{number}": rng.random(rows) for number in range(COLUMNS)}
    pq.write_table(pa.table(columns), directory / "table.parquet", rows // ROW_GROUPS, use_dictionary=False)
    save_file({name: torch.from_numpy(data) for name, data in columns.items()}, directory / "model.safetensors")


class Local:
    def __init__(self, top):
        self.top = top

    def open(self, name):
        return pa.OSFile(f"{self.top}/{name}")

    def read(self, name):
        with open(f"{self.top}/{name}", "rb") as file:
            return file.read()

    def load(self, name):
        return load_file(f"{self.top}/{name}")


class S3fs:
    """At its best: no readahead for Parquet, and one request for a small file."""

    def __init__(self, options):
        # An instance does not survive a fork.
        self.fs = functools.cache(lambda pid: s3fs(options))

    def open(self, name):
        return self.fs(os.getpid()).open(f"bucket/data/{name}", cache_type="none")

    def read(self, name):
        return self.fs(os.getpid()).cat_file(f"bucket/data/{name}", max_concurrency=1)

    def load(self, name):
        with tempfile.NamedTemporaryFile() as file:
            self.fs(os.getpid()).get_file(f"bucket/data/{name}", file.name)
            return load_file(file.name)


class Fluvial:
    def __init__(self, dataset):
        self.dataset, self.open, self.read = dataset, dataset.open, dataset.read_bytes

    def load(self, name):
        with self.dataset.as_file(name) as path:
            return load_file(path)


def parquet(reader):
    with reader.open("table.parquet") as file:
        return [column.to_numpy().sum() for column in pq.read_table(file, columns=["c3", "c17"])]


def images(reader):
    files = Files(lambda name: zlib.crc32(reader.read(name)), NAMES)
    return list(torch.utils.data.DataLoader(files, 64, num_workers=4, collate_fn=sum, multiprocessing_context="fork"))


def model(reader):
    return {name: tensor.numpy().sum() for name, tensor in reader.load("model.safetensors").items()}


@contextmanager
def registered(options):
    with fluvial.LocalFleet() as fleet:
        yield Fluvial(fleet.client().create_dataset("data", "s3://bucket/data", options=options))


def main(work, options):
    generate(work / "data")
    s3fs(options).put(str(work / "data"), "bucket/data", recursive=True, batch_size=8)
    expected = {workload: workload(Local(work / "data")) for workload in (parquet, images, model)}

    def measure(workload, reader):
        reader.read("readme")
        started = time.perf_counter()
        result = workload(reader)
        elapsed = time.perf_counter() - started
        assert result == expected[workload], f"{workload.__name__} read wrong data"
        return elapsed

    def measure_both(workload, ours, peer, order):
        with ours() as mine, peer() as theirs:
            # Starting a fleet takes seconds, in which this process's memory goes cold. Neither reader pays for that.
            parquet(Local(work / "data"))
            return [measure(workload, reader) for reader in (mine, theirs)[::order]][::order]

    def compare(case, factors, ours, peer_name, peer):
        """Shorter workloads vary more, so they get a multiple of the rounds."""
        for workload, factor in zip(expected, factors, strict=True):
            pairs = [measure_both(workload, ours, peer, order=(-1) ** number) for number in range(1 + factor * ROUNDS)]
            mine, theirs = map(statistics.median, zip(*pairs[1:], strict=True))
            cells = f"{mine:.3f} s | {theirs:.3f} s ({peer_name}) | {theirs / mine:.2f}"
            print(f"| {case}-{workload.__name__} | {cells} |", flush=True)

    print("| Case | Fluvial | Peer | Ratio |\n|---|---|---|---|")
    compare("cold", (3, 1, 1), lambda: registered(options), "s3fs", lambda: nullcontext(S3fs(options)))
    with registered(options) as warm:
        warm.dataset.preload(page_cache=True).run().wait()
        # Or the kernel would write the new cache to disk during the first cases.
        os.sync()
        against_local = (25, 12, 10), lambda: nullcontext(warm), "local", lambda: nullcontext(Local(work / "data"))
        compare("cached", *against_local)
        if os.geteuid() == 0:
            with warm.dataset.mount(work / "mount"):
                compare("mounted", *against_local)


if __name__ == "__main__":
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    warnings.filterwarnings("ignore", "This DataLoader will create")
    with tempfile.TemporaryDirectory() as directory, minio(Path(directory, "minio")) as options:
        main(Path(directory), options)
