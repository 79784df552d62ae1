"""The readers. Each compares what it reads with the files in `source`, and returns the seconds that it took."""

import mmap
import os
import random
import time
import warnings
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path

from .data import MIB, names_in
from .ways import Directory, Way

type Reader = Callable[[Way, Path], float]

WORKERS = 8
COLUMNS = ["c3", "c17"]
SAMPLES, SAMPLE_BYTES = 40, 2000


def check(is_right: bool, name: str) -> None:
    if not is_right:
        raise ValueError(f"WRONG DATA in {name}")


def timed[T](function: Callable[[T], object], items: Iterable[T], threads: int = 1) -> float:
    started = time.perf_counter()
    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(function, items))
    return time.perf_counter() - started


class Files:
    """A PyTorch dataset. Images are not decoded, which would hide the differences."""

    def __init__(self, way: Way, source: Path) -> None:
        self.way, self.source, self.names = way, source, names_in(source)

    def __len__(self) -> int:
        return len(self.names)

    def __getitem__(self, index: int) -> int:
        name = self.names[index]
        check(self.way.read(name) == (self.source / name).read_bytes(), name)
        return 1


def shuffled(way: Way, source: Path, seed: int = 0, threads: int = WORKERS) -> float:
    files = Files(way, source)
    return timed(files.__getitem__, random.Random(seed).sample(range(len(files)), len(files)), threads)


def data_loader(way: Way, source: Path) -> float:
    torch, files = import_module("torch"), Files(way, source)
    torch.manual_seed(0)
    warnings.filterwarnings("ignore", "This DataLoader will create")
    loader = torch.utils.data.DataLoader(
        files, 16, shuffle=True, num_workers=WORKERS, collate_fn=sum, multiprocessing_context="fork"
    )
    started = time.perf_counter()
    check(sum(loader) == len(files), "the epoch")
    return time.perf_counter() - started


def in_order(way: Way, source: Path) -> float:
    def read(name: str) -> None:
        with way.open(name) as file, (source / name).open("rb") as expected:
            while piece := file.read(8 * MIB):
                check(piece == expected.read(len(piece)), name)
            check(not expected.read(1), name)

    return timed(read, names_in(source))


def tensors(way: Way, source: Path) -> float:
    torch, load = import_module("torch"), import_module("safetensors.torch").load_file
    torch.set_num_threads(1)

    def read(name: str) -> None:
        with way.as_file(name) as path:
            found, expected = load(path), load(source / name)
            check(found.keys() == expected.keys() and all(found[key].equal(expected[key]) for key in found), name)

    return timed(read, names_in(source))


def columns(way: Way, source: Path) -> float:
    parquet = import_module("pyarrow.parquet")
    expected = {name: parquet.read_table(source / name, columns=COLUMNS) for name in names_in(source)}

    def read(name: str) -> None:
        with way.open(name) as file:
            # PyArrow reads a path with its own calls, and several at once.
            found = parquet.read_table(way.top / name if isinstance(way, Directory) else file, columns=COLUMNS)
            check(found.equals(expected[name]), name)

    return timed(read, expected)


def bytes_of_columns(source: Path) -> int:
    """The bytes that `columns` needs: those of its columns and of the footers."""
    needed = 0
    for name in names_in(source):
        footer = import_module("pyarrow.parquet").read_metadata(source / name)
        chunks = (chunk for group in footer.to_dict()["row_groups"] for chunk in group["columns"])
        needed += footer.serialized_size
        needed += sum(chunk["total_compressed_size"] for chunk in chunks if chunk["path_in_schema"] in COLUMNS)
    return needed


def samples(way: Way, source: Path) -> float:
    """Maps the file if it is in a directory, as `numpy.memmap` does, and otherwise seeks."""
    [name] = names_in(source)
    offsets = random.Random(0).sample(range((source / name).stat().st_size - SAMPLE_BYTES), SAMPLES)
    with way.open(name) as file, (source / name).open("rb") as expected:
        tokens = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) if isinstance(way, Directory) else file

        def read(offset: int) -> None:
            tokens.seek(offset)
            check(tokens.read(SAMPLE_BYTES) == os.pread(expected.fileno(), SAMPLE_BYTES, offset), name)

        return timed(read, offsets)


def generated_name(number: int) -> str:
    return f"{number // 1000:04}/{number:07}"


def file_then_walk(top: Path, count: int, contents: bytes) -> tuple[float, float]:
    """Reads one generated object, and lists all. Returns the monotonic times at which each was done."""
    name = generated_name(count // 2)
    check((top / name).read_bytes() == contents, name)
    first = time.monotonic()
    with ThreadPoolExecutor(WORKERS) as pool:
        folders = list(pool.map(lambda folder: (folder, os.listdir(top / folder)), os.listdir(top)))
    walked = time.monotonic()
    found = sorted(f"{folder}/{name}" for folder, names in folders for name in names)
    check(found == [generated_name(number) for number in range(count)], "the listing")
    return first, walked
