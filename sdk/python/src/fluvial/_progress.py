"""The progress of an operation, and its bar in terminals and notebooks."""

import sys
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from ._text import human_bytes, human_duration, plain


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
    details: tuple[str, ...] = ()
    """The lines of the result that follow the message: the counts of files, each cause, and the notes."""


def _figures(state: Progress, done: int) -> str:
    figures = [human_bytes(done) + (f" of {human_bytes(state.bytes_total)}" if state.bytes_total else "")]
    if state.phase == "Executing" and state.bytes_per_second:
        figures.append(f"{human_bytes(state.bytes_per_second)}/s")
    if state.phase == "Executing" and state.eta_seconds:
        figures.append(f"{human_duration(state.eta_seconds)} left")
    return ", ".join(figures)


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

    result: list[str] = []
    # tqdm writes sizes and times in its own way, so the figures take the place of its unit.
    with tqdm(desc=title, unit="0 B", bar_format="{l_bar}{bar}| {unit}{postfix}", dynamic_ncols=True) as bar:

        def show(state: Progress) -> None:
            bar.total = state.bytes_total or None
            # A process does not count the bytes that it reads, so fill the bar when it completes.
            done = state.bytes_total if state.phase == "Complete" else state.bytes_done
            bar.unit = _figures(state, done)
            bar.update(done - bar.n)
            bar.set_postfix_str(f"{state.phase}: {plain(state.message)}" if state.message else state.phase)
            # The exception has the details of a failure.
            result[:] = state.details if state.phase == "Complete" else ()

        yield show
    for line in result:
        print(f"  {line}", file=sys.stderr)
