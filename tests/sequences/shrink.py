"""Shortens a failing sequence by delta debugging."""

import time

from .processes import interrupted
from .run import AnyRunner, Run


def shrink(runner: AnyRunner, failed: Run, seconds: float) -> Run:
    """The shortest run found in time that breaks the same rule. The others are discarded."""
    assert failed.violation
    rule, deadline = failed.violation.rule, time.monotonic() + seconds
    size = max(len(failed.steps) // 3, 1)
    while size:
        # From the end, since a step is needed only by later ones. The last step is the one that fails.
        end = len(failed.steps) - 1
        while end > 0:
            if time.monotonic() >= deadline or interrupted.is_set():
                return failed
            start = max(end - size, 0)
            attempt = runner.run(failed.steps[:start] + failed.steps[end:])
            if attempt.violation and attempt.violation.rule == rule:
                failed, attempt = attempt, failed
            attempt.discard()
            end = min(start, len(failed.steps) - 1)
        size //= 2
    return failed
