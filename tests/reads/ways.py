"""The ways in which a reader reaches a dataset: a directory, the SDK, or the agent's S3 endpoint."""

import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import IO, Any, override

DATASET = "data"


class Way:
    def connect(self) -> None:
        """Imports and signs in, before the timing starts."""

    def open(self, name: str) -> AbstractContextManager[IO[bytes]]:
        raise NotImplementedError

    def read(self, name: str) -> bytes:
        with self.open(name) as file:
            return file.read()

    def as_file(self, name: str) -> AbstractContextManager[Path]:
        raise NotImplementedError


class Directory(Way):
    def __init__(self, top: Path) -> None:
        self.top = top

    @override
    @contextmanager
    def open(self, name: str) -> Iterator[IO[bytes]]:
        with (self.top / name).open("rb", buffering=0) as file:
            yield file
            # A real dataset would not fit in the page cache.
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    @override
    def as_file(self, name: str) -> AbstractContextManager[Path]:
        return nullcontext(self.top / name)


class Sdk(Way):
    def __init__(self, kubeconfig: Path) -> None:
        self.kubeconfig = kubeconfig

    @override
    def connect(self) -> None:
        self.dataset = import_module("fluvial").Client(self.kubeconfig).get_dataset(DATASET)

    @override
    def open(self, name: str) -> Any:
        return self.dataset.open(name)

    @override
    def read(self, name: str) -> Any:
        return self.dataset.read_bytes(name)

    @override
    def as_file(self, name: str) -> Any:
        return self.dataset.as_file(name)


class S3(Way):
    """PyArrow's S3 client."""

    def __init__(self, kubeconfig: Path) -> None:
        self.sdk = Sdk(kubeconfig)

    @override
    def connect(self) -> None:
        self.sdk.connect()
        access, arrow = self.sdk.dataset.s3(), import_module("pyarrow.fs")
        self.prefix = access.url.removeprefix("s3://")
        keys = {"access_key": access.access_key_id, "secret_key": access.secret_access_key, "region": access.region}
        # A client does not survive a fork.
        self.client_of = cache(lambda pid: arrow.S3FileSystem(endpoint_override=access.endpoint, **keys))

    @override
    def open(self, name: str) -> Any:
        return self.client_of(os.getpid()).open_input_file(f"{self.prefix}/{name}")
