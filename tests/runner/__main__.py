"""Tests Fluvial. Without arguments, this is the short run: the suite `default`."""

import argparse
import math
import os
import random
import shutil
import sys
import tempfile
import time
from io import TextIOWrapper
from pathlib import Path

from .processes import StepError, logged_to
from .run import INSTALL, Run, output_of
from .suites import DEFAULT, Suite, load

FIXED_SEED = 1
KEPT_RUNS = 20
# What `--fill` allows for a suite that takes longer than expected, and for second tries.
OVERTIME_MINUTES = 20


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./test", description=__doc__)
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument(
        "words", nargs="*", default=[], metavar="NAME", help="a suite, `all`, or a part of a test's name, as `sync::`"
    )
    choice.add_argument("--list", action="store_true", help="print the suites")
    choice.add_argument("--check", action="store_true", help="run only the linters that need no build")
    choice.add_argument(
        "--fill",
        type=float,
        metavar="MINUTES",
        help="after the short run, run the suites that end in this time, first those that the latest commits concern",
    )
    parser.add_argument(
        "--lint",
        action="store_true",
        help="also run every linter, and build the benchmarks; CI does, and so does `all`",
    )
    return parser.parse_args()


def print_suites(suites: dict[str, Suite]) -> None:
    print(f"{'SUITE':20}{'MINUTES':>7}  TESTS")
    for suite in suites.values():
        print(f"{suite.name:20}{suite.minutes:7g}  {suite.about}")
    print("\nMinutes are on two cores, without building and installing. tests/suites.toml has the details.")


def new_folder(runs: Path) -> Path:
    """A folder for the log and the reports of this run. Those of old runs are removed."""
    runs.mkdir(parents=True, exist_ok=True)
    for old in sorted(runs.iterdir())[: 1 - KEPT_RUNS]:
        shutil.rmtree(old, ignore_errors=True)
    return Path(tempfile.mkdtemp(prefix=time.strftime("%Y-%m-%d-%H%M%S-"), dir=runs))


def set_environment(bed: Path, *, is_seed_fixed: bool) -> None:
    os.environ["FLUVIAL_BED"] = str(bed)
    os.environ["PATH"] = f"{bed / 'bin'}:{os.environ['PATH']}"
    seed = os.environ.setdefault("FLUVIAL_SEED", str(FIXED_SEED if is_seed_fixed else random.getrandbits(32)))
    os.environ.setdefault("PROPTEST_RNG_SEED", seed)


def run_chosen(run: Run, suites: dict[str, Suite], words: list[str]) -> None:
    chosen = [suite for suite in suites.values() if suite.name in words or "all" in words]
    names = [word for word in words if word not in suites and word != "all"]
    components = [component for suite in chosen for component in suite.components]
    run.build(components)
    if names:
        chosen = [suite for suite in chosen or suites.values() if run.has_tests(suite, names)]
        if not chosen:
            raise StepError(f"no suite or test is called {' or '.join(names)}; `./test --list` prints the suites")
    for suite in chosen:
        run.suite(suite, names)


def main() -> int:
    arguments, suites = parse_arguments(), load()
    if arguments.list:
        print_suites(suites)
        return 0
    words, is_ci = arguments.words or [DEFAULT], os.environ.get("CI") == "true"
    bed = Path(output_of(INSTALL, "--print-path")).parent.absolute()
    set_environment(bed, is_seed_fixed=is_ci or words == [DEFAULT])
    limit = math.inf if arguments.fill is None else arguments.fill + OVERTIME_MINUTES
    folder = new_folder(bed.parent / "test-runs")
    run = Run(folder, is_ci=is_ci, is_linted=arguments.lint or "all" in words, limit_minutes=limit)
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    with logged_to(run.folder / "log"):
        where = f"FLUVIAL_SEED={os.environ['FLUVIAL_SEED']}; the log and the JUnit reports are in {run.folder}"
        print(where)
        if os.geteuid() != 0 and not arguments.check:
            print("Without root, the tests that mount or make networks will fail.")
        try:
            if arguments.check:
                run.check()
                return 0
            run_chosen(run, suites, words)
            if arguments.fill is not None:
                run.fill(suites, arguments.fill)
        except StepError as error:
            run.results.errors.append(str(error))
        except KeyboardInterrupt:
            run.results.errors.append("the run was interrupted")
        run.announce("summary")
        print(where, *run.results.summary(), sep="\n")
    return 0 if run.results.is_success else 1


sys.exit(main())
