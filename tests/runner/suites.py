"""The table of suites, and the order in which CI takes them."""

import subprocess
import tomllib
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
DEFAULT = "default"


@dataclass(frozen=True)
class Suite:
    name: str
    about: str
    tests: str
    """A filterset of nextest."""
    components: list[str]
    paths: list[str]
    minutes: float
    install_minutes: float
    repeats: bool = False
    """Whether it also runs the tests that an earlier suite has."""


def parse(table: str) -> dict[str, Suite]:
    """The suites by name. A test that several of them match belongs to the first, and to those that repeat."""
    suites: dict[str, Suite] = {}
    earlier: list[str] = []
    for name, row in tomllib.loads(table).items():
        own = f"({' '.join(row.pop('tests').split())})"
        tests = own if row.get("repeats") else " - ".join([own, *earlier])
        suites[name] = Suite(name=name, tests=tests, **row)
        earlier.append(own)
    return suites


def load() -> dict[str, Suite]:
    return parse((ROOT / "tests/suites.toml").read_text())


def commits_since_change(suite: Suite, repository: Path) -> float:
    """How many commits have followed the last one that concerns the suite; infinite if git knows of none."""

    def git(*arguments: str) -> str:
        done = subprocess.run(["git", *arguments], cwd=repository, capture_output=True, text=True, check=False)
        return done.stdout.strip()

    last = git("rev-list", "--max-count=1", "HEAD", "--", *suite.paths)
    return int(git("rev-list", "--count", f"{last}..HEAD")) if last else float("inf")


def by_latest_change(suites: list[Suite], repository: Path = ROOT) -> list[Suite]:
    """Those that the latest commits concern come first. Of equals, the shorter does, so that more of them fit."""
    return sorted(suites, key=lambda suite: (commits_since_change(suite, repository), suite.minutes))


def expected_minutes(suite: Suite, *, is_installed: bool, slowdown: float) -> float:
    """How long the suite will take on a machine that needed `slowdown` times the table's time for the short run."""
    return (suite.minutes + (0 if is_installed else suite.install_minutes)) * max(slowdown, 1)
