"""What passed, failed or was left out, from nextest's JUnit reports."""

from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree


class Test(NamedTuple):
    binary: str
    name: str

    def __str__(self) -> str:
        return f"{self.binary} {self.name}"

    def filterset(self) -> str:
        return f"(binary_id(={self.binary}) & test(={self.name}))"


def read_report(report: Path) -> dict[Test, bool]:
    """Whether each test in a JUnit report passed."""
    if not report.exists():
        return {}
    return {
        Test(case.attrib["classname"], case.attrib["name"]): all(case.find(it) is None for it in ("failure", "error"))
        for case in ElementTree.parse(report).iter("testcase")
        if not case.attrib["classname"].startswith("@setup-script") and case.find("skipped") is None
    }


@dataclass
class Results:
    passed: int = 0
    failed: list[Test] = field(default_factory=list)
    flaky: list[Test] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    """Failures that are not those of a test."""
    minutes: dict[str, float] = field(default_factory=dict)
    """Of each suite that ran."""
    left_out: list[str] = field(default_factory=list)

    def add(self, first_try: dict[Test, bool], second_try: dict[Test, bool]) -> None:
        for test, has_passed in first_try.items():
            if has_passed or second_try.get(test):
                self.passed += 1
            if not has_passed:
                (self.flaky if second_try.get(test) else self.failed).append(test)

    @property
    def is_success(self) -> bool:
        return not self.failed and not self.errors

    def summary(self) -> list[str]:
        lines = []
        if self.minutes:
            lines.append("Ran: " + ", ".join(f"{name} ({took:.1f} min)" for name, took in self.minutes.items()))
        if self.left_out:
            lines.append("Left out: " + ", ".join(self.left_out))
        lines += [f"FLAKY, passed only on a second try: {test}" for test in self.flaky]
        lines += [f"FAILED: {failure}" for failure in [*self.failed, *self.errors]]
        return [*lines, f"{self.passed} passed, {len(self.failed) + len(self.errors)} failed"]
