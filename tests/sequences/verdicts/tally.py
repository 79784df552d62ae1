"""Counts what the sequences of a run have covered."""

import threading
from collections import Counter, defaultdict

from .entries import KINDS
from .judges import FILTERS
from .limits import LIMITS


class Tally:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._topics = defaultdict[str, Counter[str]](Counter)
        # These are listed even if they never occur.
        for topic, names in (("entries and changes", KINDS), ("filters", FILTERS), ("documented limits", LIMITS)):
            self._topics[topic].update({name: 0 for name in names if name})

    def add(self, topic: str, *names: str) -> None:
        with self._lock:
            self._topics[topic].update(name for name in names if name)

    def __str__(self) -> str:
        lines = []
        for topic, counts in sorted(self._topics.items()):
            lines += ["", topic, *(f"{count:7}  {name}" for name, count in sorted(counts.items()))]
        return "\n".join(lines)
