"""The rows: what is read, what is measured, and how the peers are tuned. In every figure, less is better."""

import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from . import data, readers
from .bench import Bench
from .processes import in_child
from .programs import Program
from .ways import Way

OBJECTS, CONTENTS = 200_000, "0123456789abcdef" * 1024
HALF_FILES, IMAGE_BYTES = 1200, 100_000

# A value for each of the row's figures, and the requests and bytes behind them.
type Result = tuple[list[float], Counter[str]]


@dataclass(frozen=True)
class Figure:
    suffix: str
    unit: str
    note: str
    # The factor by which Fluvial should beat the better peer.
    bar: float | None = None


@dataclass(frozen=True)
class Row:
    bucket: str
    measure: Callable[[Bench, Program], Result]
    figures: list[Figure]
    programs: str = "mount sdk s3 rclone juicefs"
    milliseconds: int = 100
    mbit: int = 400
    cache_bytes: int = 4 << 30
    rclone: str = ""
    juicefs: str = ""


def read(bench: Bench, program: Program, way: Way, reader: readers.Reader) -> tuple[float, Counter[str]]:
    def connect_and_read() -> float:
        way.connect()
        return reader(way, program.setting.source)

    return in_child(connect_and_read, program.setting.deadline), bench.counts()


def ready(bench: Bench, program: Program) -> Way:
    way = program.way()
    bench.counts()
    return way


def first_read(reader: readers.Reader, bench: Bench, program: Program) -> Result:
    seconds, counts = read(bench, program, ready(bench, program), reader)
    return [seconds], counts


def placement(bench: Bench, program: Program) -> Result:
    program.prepare_fill()
    bench.counts()
    started = time.monotonic()
    program.fill()
    seconds, counts = time.monotonic() - started, bench.counts()
    _, afterwards = read(bench, program, program.filled(), readers.shuffled)
    counts["GET afterwards"] = afterwards["GET"]
    return [seconds], counts


def first_scan(bench: Bench, program: Program) -> Result:
    bench.counts()
    started = time.monotonic()
    program.mount()
    ends = in_child(lambda: readers.file_then_walk(program.top, OBJECTS, CONTENTS.encode()), program.setting.deadline)
    return [end - started for end in ends], bench.counts()


def later_epochs(bench: Bench, program: Program) -> Result:
    way = ready(bench, program)
    _, second, third = (read(bench, program, way, partial(readers.shuffled, seed=seed))[1] for seed in range(3))
    counts = second + third
    return [100 * counts["bytes"] / (2 * HALF_FILES * IMAGE_BYTES)], counts


def columns(bench: Bench, program: Program) -> Result:
    needed, way = in_child(lambda: readers.bytes_of_columns(program.setting.source)), ready(bench, program)
    (seconds, first), (_, second) = (read(bench, program, way, readers.columns) for _ in range(2))
    return [100 * first["bytes"] / needed, 100 * second["bytes"] / needed, seconds], first + second


def samples(bench: Bench, program: Program) -> Result:
    seconds, counts = read(bench, program, ready(bench, program), readers.samples)
    return [counts["bytes"] / 1024 / readers.SAMPLES, seconds], counts


# The store itself generates the bucket `objects`.
BUCKETS: dict[str, Callable[[Path], None]] = {
    "images": partial(data.small_files, count=3000, size=IMAGE_BYTES),
    "small": partial(data.small_files, count=6000, size=16 << 10),
    "half": partial(data.small_files, count=HALF_FILES, size=IMAGE_BYTES),
    "model": data.model,
    "table": data.table,
    "tokens": data.tokens,
}

RCLONE_STREAMS = "--vfs-read-chunk-streams=16 --vfs-read-chunk-size=4M --vfs-read-ahead=256M"
JUICEFS_STREAMS = "--max-readahead=256M"
RCLONE_RANGES = "--buffer-size=0 --vfs-read-chunk-size=128k --vfs-read-chunk-size-limit=1M"
JUICEFS_RANGES = "--prefetch=0 --max-readahead=0"

ROWS = {
    "images": Row(
        "images",
        partial(first_read, readers.shuffled),
        [Figure("", "s", "a first epoch of 3,000 files of 100 kB, shuffled, by eight threads", 4)],
        programs="mount rclone juicefs",
    ),
    "images-torch": Row(
        "images",
        partial(first_read, readers.data_loader),
        [Figure("", "s", "a first epoch of 3,000 files of 100 kB, shuffled, by a DataLoader with eight workers", 4)],
    ),
    "placement": Row(
        "small",
        placement,
        [Figure("", "s", "filling the cache with 6,000 files of 16 KiB", 1.2)],
        programs="mount rclone juicefs",
    ),
    "scan": Row(
        "objects",
        first_scan,
        [
            Figure("-file", "s", "from naming a bucket of 200,000 objects until a file is read; target 1 s"),
            Figure("-walk", "s", "the same, until eight threads have listed the tree", 2),
        ],
        programs="mount rclone",
        milliseconds=20,
    ),
    "half-cache": Row(
        "half",
        later_epochs,
        [Figure("", "%", "the share from the store in epochs 2 and 3, with a cache of half the data; target 55%")],
        programs="mount sdk rclone juicefs",
        milliseconds=20,
        cache_bytes=HALF_FILES * IMAGE_BYTES // 2,
        rclone="--vfs-cache-poll-interval=200ms",
        # JuiceFS keeps its default eviction: with none, it does not stay within the size of its cache.
    ),
    "model": Row(
        "model",
        partial(first_read, readers.in_order),
        [Figure("", "s", "four shards of 256 MiB, one after the other; target 4.8 s, which is 0.9 of the line")],
        mbit=2000,
        rclone=RCLONE_STREAMS,
        juicefs=JUICEFS_STREAMS,
    ),
    "model-torch": Row(
        "model",
        partial(first_read, readers.tensors),
        [Figure("", "s", "four shards of 256 MiB, loaded by safetensors for PyTorch; target 4.8 s")],
        programs="mount sdk rclone juicefs",
        mbit=2000,
        rclone=RCLONE_STREAMS,
        juicefs=JUICEFS_STREAMS,
    ),
    "parquet": Row(
        "table",
        columns,
        [
            Figure("", "%", "bytes fetched of those needed, when PyArrow reads 2 of 32 columns; target 150%"),
            Figure("-again", "%", "the same in the next epoch; target 0%"),
            Figure("-time", "s", "the first epoch"),
        ],
        rclone=RCLONE_RANGES,
        juicefs=JUICEFS_RANGES,
    ),
    "samples": Row(
        "tokens",
        samples,
        [
            Figure("", "KiB", "fetched for each of 40 random samples of 2 kB from 256 MiB; target 256 KiB"),
            Figure("-time", "s", "all samples"),
        ],
        rclone=RCLONE_RANGES,
        juicefs=JUICEFS_RANGES,
    ),
}
