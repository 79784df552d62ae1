"""Files that are being written, and writes to a mount."""

from __future__ import annotations

import io
import os
import shutil
import tempfile
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any

MAX_MEMORY_BYTES = 1 << 20


class StagedFile(io.BufferedIOBase):
    """A local temporary file that is stored when it is closed, or when its transaction ends."""

    def __init__(self, path: str, mode: str, store: Callable[[IO[bytes]], None], autocommit: bool) -> None:
        self.path, self.mode, self._store, self._autocommit = path, mode, store, autocommit
        self._file = tempfile.SpooledTemporaryFile(MAX_MEMORY_BYTES, prefix="fluvial-")  # noqa: SIM115
        self._pid = os.getpid()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind:
            self.discard()
        self.close()

    def readable(self) -> bool:
        return "+" in self.mode

    def writable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def read(self, size: int | None = -1) -> bytes:
        return self._file.read(-1 if size is None else size)

    read1 = read

    def write(self, data: Any) -> int:
        if self.closed:
            raise ValueError("write to closed file")
        if "a" in self.mode:
            self._file.seek(0, os.SEEK_END)
        if memoryview(data).nbytes > MAX_MEMORY_BYTES:
            self._file.rollover()
        try:
            return self._file.write(data)
        except OSError as error:
            # Discard the file, so that its incomplete contents are never stored.
            self.discard()
            raise OSError(error.errno, f"{error.strerror} in {tempfile.gettempdir()} ($TMPDIR)", self.path) from error

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return self._file.seek(offset, whence)

    def truncate(self, size: int | None = None) -> int:
        size = self.tell() if size is None else size
        # Move the file to disk, because `truncate` cannot extend a file in memory.
        self._file.rollover()
        self._file.truncate(size)
        return size

    def close(self) -> None:
        super().close()
        if self._autocommit:
            self.commit()

    def commit(self) -> None:
        super().close()
        # Only the process that opened the file stores it: a forked child closes its own copy too.
        if not self._file.closed and os.getpid() == self._pid:
            with self._file:
                self._store(self._file)

    def discard(self) -> None:
        super().close()
        self._file.close()


class MountWriter:
    """Writes through a writable mount, with the same methods as `Source`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def create(self, path: str, mode: str) -> IO[Any]:
        local = self._directory / path
        try:
            return local.open(mode)
        except FileNotFoundError:
            # Create the parents, because libraries that are used to object stores do not create directories.
            local.parent.mkdir(parents=True, exist_ok=True)
            return local.open(mode)

    def put(self, path: str, file: IO[bytes], exclusive: bool) -> None:
        # Write under a temporary name, which scans of the directory leave out.
        temporary = os.path.join(os.path.dirname(path), f".fluvial-tmp-{uuid.uuid4().hex}")
        file.seek(0)
        try:
            with self.create(temporary, "xb") as copy:
                shutil.copyfileobj(file, copy, MAX_MEMORY_BYTES)
            if (target := self._directory / path).is_dir() or (exclusive and target.exists()):
                raise FileExistsError(target)
            shutil.move(self._directory / temporary, target)
        except BaseException:
            (self._directory / temporary).unlink(missing_ok=True)
            raise

    def make_directory(self, path: str) -> None:
        (self._directory / path).mkdir(parents=True, exist_ok=True)

    def remove(self, path: str) -> None:
        local = self._directory / path
        if local.is_dir() and not local.is_symlink():
            local.rmdir()
        else:
            local.unlink()

    def rename(self, path: str, to: str) -> None:
        self.make_directory(os.path.dirname(to))
        (self._directory / path).replace(self._directory / to)
