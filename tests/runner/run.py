"""The steps of a run: the build, with the linters if they are asked for, and then each suite."""

import math
import os
import shutil
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from .processes import Program, StepError
from .results import Results, Test, read_report
from .suites import DEFAULT, ROOT, Suite, by_latest_change, expected_minutes

INSTALL = "tests/bed/install"
CHECKS = {
    "formatting": "cargo fmt --all --check",
    # Advisories are left to `just deny`, so that the result does not depend on a remote database.
    "dependencies": "cargo deny --workspace --locked --log-level warn check bans licenses sources",
    "Python": "ruff check --quiet . && ruff format --check --quiet ."
    " && mypy --strict deploy/release.py tests/*.py tests/reads tests/runner tests/sequences",
    "Python SDK": "sdk/python/tools/check",
    "web page": "ui/run check",
}
WORKSPACE = ["--workspace", "--locked"]
# The features add what only needs to be checked: the benchmarks, the development programs, and Kubernetes' schemas.
ALL_FEATURES = "--all-features"


def output_of(*command: str) -> str:
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        raise StepError(f"{command[0]} {command[1]} exited with {done.returncode}")
    return done.stdout.strip()


class Run:
    def __init__(self, folder: Path, *, is_ci: bool, is_linted: bool = False, limit_minutes: float = math.inf) -> None:
        """Keeps its reports in `folder`, and interrupts whatever still runs after `limit_minutes`."""
        self.folder, self.is_ci, self.results = folder, is_ci, Results()
        self.is_linted = is_linted
        self.workspace = [*WORKSPACE, ALL_FEATURES] if is_linted else WORKSPACE
        if is_linted:
            # The builds that tests start inherit these, and so find everything up to date.
            os.environ["RUSTC_WORKSPACE_WRAPPER"] = str(ROOT / "tests/checked-rustc")
            os.environ["FLUVIAL_FEATURES"] = ALL_FEATURES
        self.started = time.monotonic()
        self.deadline = self.started + limit_minutes * 60

    def minute(self) -> float:
        return (time.monotonic() - self.started) / 60

    def announce(self, what: str) -> None:
        print(f"\n== minute {self.minute():.1f}: {what}")

    def finish(self, what: str, program: Program) -> None:
        code = program.wait(self.deadline, reminder=what)
        if code != 0:
            raise StepError(f"{what} " + ("ran out of time" if code is None else f"exited with {code}"))

    def step(self, what: str, *command: str) -> None:
        self.announce(what)
        with Program(command) as program:
            self.finish(what, program)

    def check(self) -> None:
        self.step("installing the linters", INSTALL, "linters")
        for name, line in CHECKS.items():
            self.step(f"checking {name}", "bash", "-c", line)

    def build(self, components: Sequence[str]) -> None:
        """Builds all tests. Meanwhile it lints and installs, which often waits for downloads."""
        self.step("installing the build tools", INSTALL, "build")
        output_of("tests/dependency-cache", "restore", "debug")
        self.announce("building, with clippy and rustdoc" if self.is_linted else "building")
        with Program(["cargo", "test", *self.workspace, "--no-run", "--quiet"]) as build:
            if self.is_linted:
                self.check()
            if components:
                self.step("installing the test bed", INSTALL, *components)
            self.finish("the build", build)
        output_of("tests/dependency-cache", "save", "debug")

    def nextest(self, report: str, arguments: Sequence[str], environment: Mapping[str, str]) -> dict[Test, bool]:
        profile = "ci" if self.is_ci else "default"
        # nextest keeps its reports here also if cargo has another target folder.
        written, kept = ROOT / "target/nextest" / profile / "junit.xml", self.folder / f"{report}.xml"
        written.unlink(missing_ok=True)
        command = ["cargo", "nextest", "run", *self.workspace, "--profile", profile, *arguments]
        with Program(command, environment) as nextest:
            code = nextest.wait(self.deadline)
        if written.exists():
            shutil.move(written, kept)
        outcomes = read_report(kept)
        if code is None:
            self.results.errors.append(f"{report} ran out of time; its unfinished tests count as failed")
        # With 100, it has run all tests.
        elif code != 0 and (code != 100 or all(outcomes.values())):
            self.results.errors.append(f"nextest exited with {code} in {report}")
        return outcomes

    def suite(self, suite: Suite, names: Sequence[str] = ()) -> None:
        """Runs the suite's tests, or those whose names contain one of `names`."""
        self.step(f"suite {suite.name}: {suite.about}", INSTALL, "build", *suite.components)
        bed = output_of(INSTALL, "--view", suite.name, "build", *suite.components)
        environment = {"FLUVIAL_BED": bed, "PATH": os.environ["PATH"].replace(os.environ["FLUVIAL_BED"], bed, 1)}
        if suite.name == DEFAULT:
            environment["FLUVIAL_FEW_CASES"] = "true"
        began = self.minute()
        first = self.nextest(suite.name, ["--filterset", suite.tests, *names], environment)
        self.results.minutes[suite.name] = self.minute() - began
        failed, second = [test for test, has_passed in first.items() if not has_passed], {}
        if failed and self.is_ci and time.monotonic() < self.deadline:
            self.announce(f"a second try for the failed tests of {suite.name}, one at a time")
            alone = ["--test-threads=1", "--filterset", " | ".join(test.filterset() for test in failed)]
            second = self.nextest(f"{suite.name}-second-try", alone, environment)
        self.results.add(first, second)

    def has_tests(self, suite: Suite, names: Sequence[str]) -> bool:
        options = ["--cargo-quiet", "--message-format=oneline", "--filterset", suite.tests]
        return bool(output_of("cargo", "nextest", "list", *self.workspace, *options, *names))

    def fill(self, suites: Mapping[str, Suite], until_minute: float) -> None:
        """After the short run, runs those of the other suites that should end in time."""
        slowdown = self.results.minutes[DEFAULT] / suites[DEFAULT].minutes
        for suite in by_latest_change([suite for suite in suites.values() if suite.name != DEFAULT]):
            is_installed = not output_of(INSTALL, "--missing", *suite.components)
            needs = expected_minutes(suite, is_installed=is_installed, slowdown=slowdown)
            if not self.results.is_success:
                self.results.left_out.append(f"{suite.name} (after a failure)")
            elif self.minute() + needs > until_minute:
                self.results.left_out.append(f"{suite.name} (needs {needs:.0f} min)")
            else:
                self.suite(suite)
