"""Generates the datasets. Each function fills a directory with bytes that do not compress."""

import json
import random
from importlib import import_module
from pathlib import Path

MIB = 1 << 20


def names_in(top: Path) -> list[str]:
    return sorted(str((folder / name).relative_to(top)) for folder, _, names in top.walk() for name in names)


def small_files(top: Path, count: int, size: int) -> None:
    for number in range(count):
        path = top / f"{number % 30:02}/{number:05}.jpg"
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(random.randbytes(size))


def model(top: Path) -> None:
    """Four shards of 256 MiB."""
    size, tensors = 16 * MIB, 16
    layout = {
        f"layer{number:02}": {"dtype": "I64", "shape": [size // 8], "data_offsets": [start, start + size]}
        for number, start in enumerate(range(0, tensors * size, size))
    }
    header = json.dumps(layout).encode().ljust(4088)
    for shard in range(1, 5):
        with (top / f"model-{shard:05}-of-00004.safetensors").open("wb") as file:
            file.write(len(header).to_bytes(8, "little") + header)
            file.writelines(random.randbytes(size) for _ in range(tensors))


def table(top: Path) -> None:
    """Four files of 128 MiB, each with 32 columns in four row groups."""
    arrow, parquet, rng = import_module("pyarrow"), import_module("pyarrow.parquet"), import_module("numpy.random")
    rows = 4 * MIB // 8
    for number in range(4):
        columns = arrow.table({f"c{column}": rng.random(rows) for column in range(32)})
        parquet.write_table(columns, top / f"{number}.parquet", rows // 4, use_dictionary=False, compression="none")


def tokens(top: Path) -> None:
    with (top / "train.bin").open("wb") as file:
        file.writelines(random.randbytes(MIB) for _ in range(256))
