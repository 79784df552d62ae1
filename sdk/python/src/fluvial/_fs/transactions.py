"""Transactions that belong to the code that began them, and not to the file system, which threads share.

They are kept in a context variable. So a transaction follows a task's calls into worker threads, and into the tasks
that it starts, but other threads and tasks do not see it. Neither does a forked child.
"""

from __future__ import annotations

import os
import threading
from contextvars import ContextVar
from typing import TYPE_CHECKING

import fsspec.transaction

from .writing import StagedFile

if TYPE_CHECKING:
    from typing import Self


class Batch:
    """The files that wait for the end of one transaction."""

    def __init__(self, fs: object) -> None:
        self.fs = fs
        self.outer = current(fs)
        self.files: list[StagedFile] = []
        # Whether `start_transaction` has begun it, and no `with` block has taken it over.
        self.is_loose = False
        self._pid = os.getpid()
        self._has_ended = False
        self._lock = threading.Lock()

    @property
    def is_open(self) -> bool:
        return not self._has_ended and self._pid == os.getpid()

    def waiting(self) -> list[StagedFile]:
        """The files of this transaction and of those around it, oldest first."""
        return [*(self.outer.waiting() if self.outer else ()), *self.files]

    def add(self, file: StagedFile) -> bool:
        """Holds a file back. False if the transaction has ended."""
        with self._lock:
            if self.is_open:
                self.files.append(file)
            return self.is_open

    def end(self, commit: bool) -> None:
        if not self.is_open:
            return
        with self._lock:
            self._has_ended = True
        files = self.files
        self.files = []
        if commit and self.outer:
            files = [file for file in files if not self.outer.add(file)]
        try:
            for file in files if commit else ():
                file.commit()
        finally:
            # This does nothing to the files that are stored.
            for file in files:
                file.discard()


_batches: ContextVar[tuple[Batch, ...]] = ContextVar("fluvial_transactions", default=())


def current(fs: object) -> Batch | None:
    """The caller's innermost transaction on a file system."""
    return next((batch for batch in reversed(_batches.get()) if batch.fs is fs and batch.is_open), None)


def begin(fs: object) -> Batch:
    batch = Batch(fs)
    _batches.set((*(other for other in _batches.get() if other.is_open), batch))
    return batch


class Transaction(fsspec.transaction.Transaction):  # type: ignore[misc]
    """fsspec's interface to the caller's transaction. One inside another is stored when the outer one is."""

    def __init__(self, fs: object) -> None:
        self.fs = fs
        self._entered: list[Batch] = []

    @property
    def files(self) -> list[StagedFile]:
        """A copy. The file system adds its files itself, because fsspec leaves out those opened with `r+b`."""
        return list(batch.files) if (batch := current(self.fs)) else []

    def __enter__(self) -> Self:
        batch = current(self.fs)
        if not (batch and batch.is_loose):
            batch = begin(self.fs)
        batch.is_loose = False
        self._entered.append(batch)
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        if batch := self._entered.pop() if self._entered else current(self.fs):
            batch.end(commit=failure is None)

    def start(self) -> None:
        if not ((batch := current(self.fs)) and batch.is_loose):
            begin(self.fs).is_loose = True

    def complete(self, commit: bool = True) -> None:
        if batch := current(self.fs):
            batch.end(commit)
