"""Tests of the runner, with real git and bash, and a `cargo` that reports what a test asks for."""

import contextlib
import io
import os
import subprocess
import sys
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from unittest import mock

from . import run as steps
from .results import Test
from .run import Run
from .suites import DEFAULT, ROOT, Suite, by_latest_change, load, parse

# Its tests are called after what they do, and the filterset lists those to run.
NEXTEST = """
import os, pathlib, re, signal, sys
if sys.argv[1] == "test":
    pathlib.Path("built").write_text(" ".join([os.environ.get("RUSTC_WORKSPACE_WRAPPER", "rustc"), *sys.argv[2:]]))
    sys.exit()
filterset = sys.argv[sys.argv.index("--filterset") + 1]
names, is_alone = re.findall("passes|flakes|fails|hangs", filterset), "--test-threads=1" in sys.argv
if "crashes" in filterset:
    sys.exit(101)
if "hangs" in names:
    try:
        signal.pause()
    except KeyboardInterrupt:
        pass
failed = [name for name in names if name != "passes" and not (name == "flakes" and is_alone)]
cases = [f'<testcase classname="b" name="{name}">{"<failure/>" * (name in failed)}</testcase>' for name in names]
report = pathlib.Path("target/nextest", sys.argv[sys.argv.index("--profile") + 1], "junit.xml")
report.parent.mkdir(parents=True, exist_ok=True)
report.write_text(f"<testsuites>{''.join(cases)}</testsuites>")
sys.exit(100 if failed else 0)
"""
SUITE = Suite(DEFAULT, about="", tests="passes", components=["there"], paths=["."], minutes=1, install_minutes=0)


class Table(unittest.TestCase):
    def test_components_and_paths_exist(self) -> None:
        for suite in load().values():
            subprocess.run([ROOT / steps.INSTALL, "--missing", *suite.components], check=True, capture_output=True)
            for path in suite.paths:
                self.assertTrue(any(ROOT.glob(path)), f"suite {suite.name}: nothing matches {path}")

    def test_a_test_belongs_to_the_first_suite_that_matches(self) -> None:
        rest = "about = ''\ncomponents = []\npaths = []\nminutes = 1\ninstall_minutes = 1\n"
        suites = parse(f"[one]\ntests = 'a | b'\n{rest}[two]\ntests = '''b\n  | c'''\n{rest}")
        self.assertEqual([suite.tests for suite in suites.values()], ["(a | b)", "(b | c) - (a | b)"])

    def test_the_suite_of_properties_repeats_tests_of_the_short_run(self) -> None:
        suites = load()
        self.assertNotIn(suites[DEFAULT].tests, suites["properties"].tests)
        self.assertIn(suites[DEFAULT].tests, suites["backends"].tests)

    def test_the_suites_of_the_latest_commits_come_first(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            git = ["git", "-C", folder, "-c", "user.name=test", "-c", "user.email=test@example.org"]
            subprocess.run([*git, "init", "--quiet"], check=True)
            for file in ["old", "new", "unrelated"]:
                Path(folder, file).touch()
                subprocess.run([*git, "add", file], check=True)
                subprocess.run([*git, "commit", "--quiet", "--no-gpg-sign", "--message", file], check=True)
            rows = [("never", "none", 1), ("old", "old", 1), ("long", "new", 9), ("short", "ne*", 2)]
            suites = [replace(SUITE, name=name, paths=[path], minutes=minutes) for name, path, minutes in rows]
            order = [suite.name for suite in by_latest_change(suites, Path(folder))]
        self.assertEqual(order, ["short", "long", "old", "never"])


class Runs(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        scripts = {
            "cargo": f"#!{sys.executable}{NEXTEST}",
            "install": '#!/bin/bash\n[[ $1 != --missing || $2 == there ]] || echo "$2"\n',
        }
        for name, text in scripts.items():
            (self.folder / name).write_text(text)
            (self.folder / name).chmod(0o755)
        self.enterContext(mock.patch.dict(os.environ, PATH=f"{self.folder}:{os.environ['PATH']}", FLUVIAL_BED="/none"))
        self.enterContext(mock.patch.multiple(steps, ROOT=self.folder, INSTALL="install"))
        self.enterContext(contextlib.chdir(self.folder))
        self.enterContext(contextlib.redirect_stdout(io.StringIO()))

    def run_suite(self, tests: str, *, is_ci: bool = True, limit_minutes: float = 5) -> Run:
        run = Run(self.folder, is_ci=is_ci, limit_minutes=limit_minutes)
        run.suite(replace(SUITE, tests=tests))
        return run

    def build(self, *, is_linted: bool) -> tuple[str, bool]:
        """The compiler and the options of the build, and whether the other linters ran."""
        os.environ.pop("RUSTC_WORKSPACE_WRAPPER", None)
        (self.folder / "tests").mkdir()
        (self.folder / "tests/dependency-cache").symlink_to("/bin/true")
        with mock.patch.dict(steps.CHECKS, {"something": "touch linted"}, clear=True):
            Run(self.folder, is_ci=False, is_linted=is_linted).build([])
        return (self.folder / "built").read_text(), (self.folder / "linted").exists()

    def test_the_short_run_compiles_as_the_demo_does(self) -> None:
        self.assertEqual(self.build(is_linted=False), ("rustc --workspace --locked --no-run --quiet", False))

    def test_ci_lints_every_feature(self) -> None:
        command = f"{self.folder}/tests/checked-rustc --workspace --locked --all-features --no-run --quiet"
        self.assertEqual(self.build(is_linted=True), (command, True))
        self.assertIn("./test --lint ", (ROOT / ".ci/run").read_text())

    def test_a_test_that_passes_alone_is_named_as_flaky(self) -> None:
        results = self.run_suite("passes flakes").results
        self.assertTrue(results.is_success)
        self.assertEqual(results.summary()[-2:], ["FLAKY, passed only on a second try: b flakes", "2 passed, 0 failed"])
        reports = sorted(report.name for report in self.folder.glob("*.xml"))
        self.assertEqual(reports, ["default-second-try.xml", "default.xml"])

    def test_a_test_that_fails_twice_fails_the_run(self) -> None:
        results = self.run_suite("passes flakes fails").results
        self.assertFalse(results.is_success)
        self.assertEqual(results.summary()[-2:], ["FAILED: b fails", "2 passed, 1 failed"])

    def test_only_ci_tries_twice(self) -> None:
        self.assertEqual(self.run_suite("flakes", is_ci=False).results.failed, [Test("b", "flakes")])

    def test_nextest_without_a_report_fails_the_run(self) -> None:
        self.assertEqual(self.run_suite("crashes").results.errors, ["nextest exited with 101 in default"])

    def test_a_hung_test_is_named_at_the_deadline(self) -> None:
        results = self.run_suite("passes hangs", limit_minutes=0.2).results
        self.assertEqual((results.passed, results.failed), (1, [Test("b", "hangs")]))
        self.assertIn("ran out of time", results.errors[0])

    def test_suites_that_would_end_late_are_left_out_by_name(self) -> None:
        run = self.run_suite("passes")
        # This machine is half as fast as the table's.
        run.results.minutes[DEFAULT] = 2
        others = [
            replace(SUITE, name="fits", minutes=20, install_minutes=20),
            replace(SUITE, name="not-installed", minutes=20, install_minutes=20, components=["absent"]),
            replace(SUITE, name="long", minutes=30),
        ]
        run.fill({suite.name: suite for suite in [SUITE, *others]}, 55)
        self.assertEqual(list(run.results.minutes), [DEFAULT, "fits"])
        left_out = "Left out: not-installed (needs 80 min), long (needs 60 min)"
        self.assertIn(left_out, run.results.summary())

    def test_no_suite_starts_after_a_failure(self) -> None:
        run = self.run_suite("fails")
        run.fill({DEFAULT: SUITE, "next": replace(SUITE, name="next")}, 55)
        self.assertEqual(run.results.left_out, ["next (after a failure)"])
