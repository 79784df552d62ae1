"""Talks to the program `bench`, which has the store, the line and the report (tests/src/bin/bench/caches/reads.rs)."""

import json
import os
import sys
import time
from collections import Counter
from typing import Any

QUIET_SECONDS = 0.7
MOST_QUIET_CHECKS = 40


class Bench:
    def __init__(self) -> None:
        # Whatever else this process and its children print must not be taken for a request.
        self.requests = os.fdopen(os.dup(1), "w")
        os.dup2(2, 1)

    def ask(self, request: str, **fields: object) -> Any:
        print(json.dumps({request: fields}), file=self.requests, flush=True)
        return json.loads(sys.stdin.readline())

    def counts(self) -> Counter[str]:
        """Waits until the line is quiet, and returns the requests and bytes since the last call."""
        total = Counter[str](self.ask("counts"))
        for _ in range(MOST_QUIET_CHECKS):
            time.sleep(QUIET_SECONDS)
            more = Counter[str](self.ask("counts"))
            if not more.total():
                return total
            total.update(more)
        raise TimeoutError("the line did not become quiet")
