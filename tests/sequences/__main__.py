"""Runs seeded sequences of commands against $FLUVIAL_BIN, and looks for lost data.

Exits with 1 if Fluvial broke a rule, and with 2 if a run could not be completed.
"""

import argparse
import itertools
import os
import random
import signal
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from .generate import generate, parse
from .locations import generate as location_sequences
from .locations import steps as location_steps
from .processes import enter_mount_namespace, interrupted
from .run import AnyRunner, Run, Runner
from .s3 import SECRET_KEY, Minio
from .shrink import shrink
from .steps import KINDS
from .verdicts import generate as verdict_sequences
from .verdicts import steps as verdict_steps
from .verdicts.tally import Tally


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="just sequences", description=__doc__)
    parser.add_argument("seeds", metavar="SEED", type=int, nargs="*", help="run these seeds instead of fresh ones")
    family = parser.add_mutually_exclusive_group()
    family.add_argument("--locations", action="store_true", help="sync folders and URIs, and compare with a model")
    family.add_argument("--verdicts", action="store_true", help="have boto3 and rsync judge what Fluvial calls equal")
    parser.add_argument("--keep-going", action="store_true", help="with --verdicts, go on after a broken rule")
    parser.add_argument("--minutes", type=float, default=5, help="start fresh seeds for this long (default: 5)")
    parser.add_argument("--replay", metavar="FILE", type=Path, action="append", default=[], help="run these steps")
    parser.add_argument("--jobs", type=int, default=2, help="sequences to run at once (default: 2)")
    parser.add_argument("--shrink", metavar="SECONDS", type=float, default=180, help="time to shorten each failure")
    parser.add_argument("--verbose", action="store_true", help="also print the steps of sequences that pass")
    options = parser.parse_args()
    options.kinds = KINDS
    options.draw = generate
    options.command = "just sequences"
    if options.locations:
        options.kinds = location_steps.KINDS
        options.draw = location_sequences.generate
        options.command += " --locations"
    if options.verdicts:
        options.kinds = verdict_steps.KINDS
        options.draw = verdict_sequences.generate
        options.command += " --verdicts"
    elif options.keep_going:
        parser.error("--keep-going needs --verdicts")
    earlier = os.environ.get("FLUVIAL_EARLIER_BIN")
    options.earlier = Path(earlier).resolve() if earlier else None
    if options.earlier and not options.earlier.is_file():
        parser.error(f"FLUVIAL_EARLIER_BIN is {earlier}, which is not a file")
    options.program = Path(os.environ.get("FLUVIAL_BIN", "")).resolve()
    if not options.program.is_file():
        parser.error("set FLUVIAL_BIN to the fluvial program")
    return options


def sequences(options: argparse.Namespace) -> Iterator[tuple[str, Sequence[object]]]:
    """Each sequence, with the arguments that run it again."""
    yield from ((f"--replay {file}", parse(file.read_text(), options.kinds)) for file in options.replay)
    seeds = options.seeds
    if not seeds and not options.replay:
        end = time.monotonic() + 60 * options.minutes
        seeds = itertools.takewhile(lambda _: time.monotonic() < end, itertools.count(random.randrange(10**9)))
    yield from ((str(seed), options.draw(seed)) for seed in seeds)


def describe_failure(command: str, name: str, run: Run) -> str:
    steps, file = [str(record) for record in run.records if record.outcome != "skipped"], run.directory / "steps"
    file.write_text("".join(f"{step}\n" for step in steps))
    return "\n    ".join(
        [
            f"{name}: FAILED: {run.violation}" if run.violation else f"{name}: NOT COMPLETED: {run.error}",
            *steps,
            f"The folders and logs are in {run.directory}",
            f"Run it again:     {command} {name}",
            f"Only these steps: {command} --replay {file}",
        ]
    )


def main() -> int:
    options, can_mount = arguments(), enter_mount_namespace()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: interrupted.set())
    waiting, lock = sequences(options), threading.Lock()
    outcomes, verdicts = Counter[tuple[str, str]](), Counter[str]()
    tally = Tally()

    def work(runner: AnyRunner) -> None:
        while True:
            with lock:
                name, steps = next(waiting, ("", []))
            if not name:
                return
            started, run = time.monotonic(), runner.run(steps)
            if interrupted.is_set():
                run.discard()
                return
            with lock:
                outcomes.update((type(record.step).__name__, record.outcome) for record in run.records)
                verdicts["failed" if run.violation else "not completed" if run.error else "passed"] += 1
            if run.violation or run.error:
                shortest = shrink(runner, run, options.shrink) if run.violation else run
                print(describe_failure(options.command, name, shortest), flush=True)
                continue
            details = [f"{record.seconds:4.1f} s  {record}" for record in run.records if options.verbose]
            summary = f"{name}: passed, {len(run.steps)} steps in {time.monotonic() - started:.0f} s"
            print("\n    ".join([summary, *details]), flush=True)
            run.discard()

    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sequences-")))
        other_key = "another-secret" if options.locations else SECRET_KEY
        servers = [Minio(directory / "s3"), Minio(directory / "provider", other_key)]
        for minio in servers:
            stack.callback(minio.server.kill)
            minio.start()
        runner: AnyRunner = Runner(options.program, servers, can_mount)
        if options.locations:
            runner = location_steps.Runner(options.program, servers)
        if options.verdicts:
            runner = verdict_steps.Runner(options.program, options.earlier, servers, tally, options.keep_going)
        with ThreadPoolExecutor(options.jobs) as pool:
            list(pool.map(work, [runner] * options.jobs))

    if options.verdicts:
        print(tally)
    columns = ("done", "refused", "skipped", "failed")
    print(f"\n{'step':18}" + "".join(f"{column:>9}" for column in columns))
    for kind in sorted(options.kinds):
        print(f"{kind:18}" + "".join(f"{outcomes[kind, column]:9}" for column in columns))
    print("\nSequences: " + ", ".join(f"{verdicts[it]} {it}" for it in ("passed", "failed", "not completed")))
    return 1 if verdicts["failed"] else 2 if verdicts["not completed"] or interrupted.is_set() else 0


if __name__ == "__main__":
    sys.exit(main())
