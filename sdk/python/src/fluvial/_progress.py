"""The progress of an operation, and its bar in terminals and notebooks."""

import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass


@dataclass(frozen=True)
class Progress:
    """The progress of an operation. For a flow, it is the sum of its steps."""

    phase: str
    message: str
    bytes_done: int
    bytes_total: int
    files_done: int
    files_total: int
    bytes_per_second: float
    eta_seconds: float | None
    bottleneck: str | None = None
    """What limits a running copy: source, line, target, disk or processor."""
    problem: str | None = None
    """What holds the operation up, such as a store that does not answer. The operation resumes by itself."""


@contextmanager
def reporter(title: str, progress: bool | Callable[[Progress], object]) -> Iterator[Callable[[Progress], object]]:
    """Yields the function that reports progress: the caller's callback, a progress bar, or one that does nothing."""
    if callable(progress) or not progress:
        yield progress or (lambda _: None)
        return
    with warnings.catch_warnings():
        # A notebook without ipywidgets gets a text bar, which needs no warning.
        warnings.simplefilter("ignore")
        from tqdm.auto import tqdm

    with tqdm(desc=title, unit="B", unit_scale=True, unit_divisor=1024, dynamic_ncols=True) as bar:

        def show(state: Progress) -> None:
            bar.total = state.bytes_total or None
            # A process does not count the bytes that it reads, so fill the bar when it completes.
            bar.update((state.bytes_total if state.phase == "Complete" else state.bytes_done) - bar.n)
            bar.set_postfix_str(f"{state.phase}: {state.message}" if state.message else state.phase)

        yield show
