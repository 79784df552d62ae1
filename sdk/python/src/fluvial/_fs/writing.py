"""Files that are being written, and writes to a mount."""

from __future__ import annotations

import errno
import io
import os
import shutil
import stat
import tempfile
import uuid
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO, Any

MAX_MEMORY_BYTES = 1 << 20
# A bucket's mount uploads a file that is renamed while it is open straight to its new name, but blocks the directory
# meanwhile. So a file is closed first, unless it is small, or too large to be renamed in the bucket.
RENAME_CLOSED_BYTES = range(8 << 20, 5 << 30)
TEMPORARY_PREFIX = ".fluvial-tmp-"


class StagedFile(io.BufferedIOBase):
    """A temporary file that is stored when it is closed, or when its transaction ends."""

    def __init__(self, path: str, mode: str, store: Callable[[IO[bytes]], None], autocommit: bool) -> None:
        # If opening fails, the finalizer has nothing to store.
        self.path, self.mode, self._store, self._autocommit = path, mode, store, False
        self._file, self._pid = self._open(), os.getpid()
        self._autocommit = autocommit

    def _open(self) -> Any:
        return tempfile.SpooledTemporaryFile(MAX_MEMORY_BYTES, prefix="fluvial-")

    def _spill(self) -> None:
        self._file.rollover()

    def _place(self) -> str:
        return f"{tempfile.gettempdir()} ($TMPDIR)"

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
        return bytes(self._file.read(-1 if size is None else size))

    read1 = read

    def write(self, data: Any) -> int:
        if self.closed:
            raise ValueError("write to closed file")
        if "a" in self.mode:
            self._file.seek(0, os.SEEK_END)
        if memoryview(data).nbytes > MAX_MEMORY_BYTES:
            self._spill()
        try:
            return int(self._file.write(data))
        except OSError as error:
            # Discard the file, so that its incomplete contents are never stored.
            self.discard()
            raise OSError(error.errno, f"{error.strerror} in {self._place()}", self.path) from error

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return int(self._file.seek(offset, whence))

    def truncate(self, size: int | None = None) -> int:
        size = self.tell() if size is None else size
        # Move the file to disk, because `truncate` cannot extend a file in memory.
        self._spill()
        self._file.truncate(size)
        return size

    def copy_to(self, other: StagedFile) -> bool:
        """Copies what waits for the end of a transaction. False if the file has been discarded."""
        if self._file.closed:
            return False
        position = self._file.tell()
        self._file.seek(0)
        shutil.copyfileobj(self._file, other, MAX_MEMORY_BYTES)
        self._file.seek(position)
        return True

    def store_on_close(self) -> None:
        self._autocommit = True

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


class StagedText(io.TextIOWrapper):
    """A `StagedFile` in text mode, which an exception discards too."""

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind and isinstance(file := self.buffer, StagedFile):
            file.discard()
        self.close()


class AppendedFile(StagedFile):
    """The bytes that will be appended to a file of `size` bytes."""

    def __init__(self, path: str, append: Callable[[IO[bytes]], None], size: int) -> None:
        super().__init__(path, "ab", append, autocommit=True)
        self._size = size

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return self._size + super().seek(0, os.SEEK_END)

    def truncate(self, size: int | None = None) -> int:
        raise io.UnsupportedOperation("a file that is opened with 'ab' only grows: open it with 'r+b'")


class MountFile(StagedFile):
    """A file in a mount that has a temporary name, which scans leave out, until it is stored."""

    def __init__(self, path: str, mode: str, target: Path, stored: Callable[[], None]) -> None:
        self._stored = stored
        self._target, self._temporary = target, target.with_name(f"{TEMPORARY_PREFIX}{uuid.uuid4().hex}")
        self.name = str(target)
        super().__init__(path, mode, self._rename, autocommit=True)

    def _open(self) -> Any:
        return _create(self._temporary, "x+b")

    def _spill(self) -> None:
        pass

    def _place(self) -> str:
        return str(self._target.parent)

    def fileno(self) -> int:
        return int(self._file.fileno())

    def flush(self) -> None:
        if self._autocommit and not self._file.closed:
            try:
                self._file.flush()
            except OSError:
                self.discard()
                raise

    def _rename(self, file: IO[bytes]) -> None:
        try:
            size = file.seek(0, os.SEEK_END)
            file.flush()
            with suppress(FileNotFoundError):
                if stat.S_ISREG((old := self._target.lstat()).st_mode):
                    with suppress(PermissionError):
                        os.fchown(file.fileno(), old.st_uid, old.st_gid)
                    os.fchmod(file.fileno(), old.st_mode & 0o777)
                if "x" in self.mode:
                    raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), self.path)
            if size in RENAME_CLOSED_BYTES:
                file.close()
            self._temporary.replace(self._target)
        except BaseException:
            self.discard()
            raise
        self._stored()

    def discard(self) -> None:
        if os.getpid() == self._pid:
            self._temporary.unlink(missing_ok=True)
        # Closing writes the buffer once more, and fails as the write before it has.
        with suppress(OSError):
            self._file.close()
        super().discard()


def _create(local: Path, mode: str) -> IO[Any]:
    try:
        return local.open(mode)
    except FileNotFoundError:
        # Create the parents, because libraries that are used to object stores do not create directories.
        local.parent.mkdir(parents=True, exist_ok=True)
        return local.open(mode)


class MountWriter:
    """Writes through a writable mount, with the same methods as `Source`."""

    def __init__(self, directory: Path, changed: Callable[[str], None]) -> None:
        """`changed` is called with the path of each file that has been stored, moved or removed."""
        self._directory = directory
        self._changed = changed

    def create(self, path: str, url: str, mode: str) -> MountFile:
        if (target := self._directory / path).is_dir() and not target.is_symlink():
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), url)
        return MountFile(url, mode, target, partial(self._changed, path))

    def put(self, path: str, file: IO[bytes], exclusive: bool) -> None:
        file.seek(0)
        with self.create(path, path, "xb" if exclusive else "wb") as copy:
            shutil.copyfileobj(file, copy, MAX_MEMORY_BYTES)

    def append(self, path: str, file: IO[bytes]) -> None:
        file.seek(0)
        with _create(self._directory / path, "ab") as target:
            shutil.copyfileobj(file, target, MAX_MEMORY_BYTES)
        self._changed(path)

    def is_link(self, path: str) -> bool:
        return (self._directory / path).is_symlink()

    def make_directory(self, path: str) -> None:
        (self._directory / path).mkdir(parents=True, exist_ok=True)

    def remove(self, path: str) -> None:
        local = self._directory / path
        if local.is_dir() and not local.is_symlink():
            local.rmdir()
        else:
            local.unlink()
        self._changed(path)

    def rename(self, path: str, to: str) -> None:
        self.make_directory(os.path.dirname(to))
        (self._directory / path).replace(self._directory / to)
        self._changed(path)
        self._changed(to)
