"""What an operation's status says beside its message: the counts, the causes and the notes."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from ._text import plain
from ._util import Json

# The reasons of the report's rows that name a difference between two places, and not finished work.
_FAILURES = {"Unreadable", "Archived", "Refused", "Changing", "Missing", "Different", "Lost"}
_DIFFERENCES = _FAILURES | {"Unsupported", "Vanished", "Busy", "MetadataDropped", "Foreign", "Excluded", "Retained"}


@dataclass(frozen=True)
class Cause:
    """The entries of a report that have one cause. `str()` gives the line that the command line prints."""

    reason: str
    """The reason of the entries in `Run.report`, such as `Unsupported`."""
    count: int
    outcome: str
    """What has become of the entries, such as `left out`."""
    example: str
    """The path of the first entry."""
    message: str = ""
    """What is the matter with that entry."""
    remedy: str = ""
    """What you can do, unless the message or an earlier cause says that."""

    def __str__(self) -> str:
        joint = ":" if self.count == 1 else ", such as"
        message, remedy = self.message and f" ({self.message})", self.remedy and f"; {self.remedy}"
        return plain(f'{self.count:,} {self.outcome}{joint} "{self.example}"{message}{remedy}')


def causes(status: Mapping[str, Any]) -> list[Cause]:
    """The causes of the operation's own report, and then those of its source's."""
    texts = ("reason", "outcome", "example", "message", "remedy")
    return [
        Cause(count=cause.get("count", 0), **{name: cause.get(name, "") for name in texts})
        for report in _reports(status)
        for cause in report.get("causes", [])
    ]


def details(status: Mapping[str, Any]) -> list[str]:
    """The lines that follow an operation's message: what it has changed, each cause, and the notes."""
    lines = [str(cause) for cause in causes(status)]
    if lines and (others := sum(map(_others, _reports(status)))):
        lines.append(f"and {others:,} more for other causes")
    return [plain(line) for line in (_counts(status), *lines, *status.get("notes", [])) if line]


def _reports(status: Mapping[str, Any]) -> list[Json]:
    return [report for field in ("report", "sourceReport") if (report := status.get(field))]


def _others(report: Json) -> int:
    """The number of differences that the report's causes do not cover."""
    rest = {reason: rows for reason, rows in report.get("reasons", {}).items() if reason in _DIFFERENCES}
    for cause in report.get("causes", []):
        rest[cause.get("reason")] = rest.get(cause.get("reason"), 0) - cause.get("count", 0)
    return sum(max(rows, 0) for rows in rest.values())


def _counts(status: Mapping[str, Any]) -> str:
    """Such as `2 added, 40 unchanged`. Empty if the changes are only a plan."""
    changes, account = status.get("changes", {}), status.get("account")
    if status.get("reason") == "DryRun" or (account is None and status.get("phase") != "Complete"):
        return ""
    removed = account.get("removed", 0) if account else changes.get("removed", 0) + changes.get("removedForeign", 0)
    counts = changes | {"removed": removed, "found equal": changes.get("compared")}
    names = ("added", "changed", "renamed", "removed", "found equal", "unchanged", "locked")
    return ", ".join(f"{counts[name]:,} {name}" for name in names if counts.get(name))
