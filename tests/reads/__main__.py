"""Measures the chosen rows in alternating rounds, and reports them."""

import argparse
import os
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from .bench import Bench
from .processes import in_child
from .programs import OURS, PEERS, Setting, upload
from .rows import BUCKETS, CONTENTS, OBJECTS, ROWS, Result, Row

PROGRAMS = OURS | PEERS


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench reads")
    parser.add_argument("--only", default=",".join(ROWS), help="rows, of %(default)s")
    parser.add_argument("--programs", default=",".join(PROGRAMS), help="ways and peers, of %(default)s")
    parser.add_argument("--no-peers", action="store_true", help="measure only Fluvial")
    parser.add_argument("--rounds", type=int, default=1, help="default: %(default)s")
    parser.add_argument("--deadline", type=float, default=75, help="seconds for each reader; default: %(default)s")
    options = parser.parse_args()
    options.only, options.programs = options.only.split(","), set(options.programs.split(","))
    if unknown := (set(options.only) - ROWS.keys()) | (options.programs - PROGRAMS.keys()):
        parser.error(f"there is no {', '.join(sorted(unknown))}")
    if options.no_peers:
        options.programs -= PEERS.keys()
    return options


def prepare(bench: Bench, row: Row, work: Path, deadline: float) -> Setting:
    line, source = bench.ask("line", milliseconds=row.milliseconds, mbit=row.mbit), work / row.bucket
    if row.bucket not in BUCKETS:
        bench.ask("generate", bucket=row.bucket, count=OBJECTS, contents=CONTENTS)
    elif not source.exists():
        source.mkdir()
        in_child(lambda: BUCKETS[row.bucket](source))
        upload(source, line["near"], row.bucket)
    return Setting(row.bucket, source, line["near"], line["far"], row.cache_bytes, row.rclone, row.juicefs, deadline)


def measure(bench: Bench, row: Row, setting: Setting, program: str) -> Result:
    with tempfile.TemporaryDirectory(dir=setting.source.parent) as folder, ExitStack() as stack:
        try:
            started = PROGRAMS[program](setting, Path(folder), stack)
            # Or the kernel would write earlier files to disk during this measurement.
            os.sync()
            return row.measure(bench, started)
        except Exception:
            if (log := Path(folder, "log")).exists():
                print(log.read_text(errors="replace")[-2000:], file=sys.stderr)
            raise


def report(bench: Bench, name: str, results: dict[str, list[Result]], failures: list[str]) -> None:
    row = ROWS[name]
    for index, figure in enumerate(row.figures):
        values = {program: [values[index] for values, _ in rounds] for program, rounds in results.items()}
        medians = {program: statistics.median(rounds) for program, rounds in values.items()}
        peers = [peer for peer in PEERS if peer in values]
        best = min(peers, key=medians.__getitem__, default="")
        for way in (way for way in OURS if way in values):
            cells = [f"{one}: {medians[one]:.2f} {figure.unit}, {counted(results[one][-1])}" for one in (way, *peers)]
            bench.ask(
                "case",
                case=name + figure.suffix + ("" if way == "mount" else f"-{way}"),
                unit=figure.unit,
                ours=values[way],
                peer=values.get(best, []),
                peer_name=best,
                bar=figure.bar,
                note="; ".join([figure.note, f"{row.milliseconds} ms, {row.mbit} Mbit/s", *cells, *failures]),
            )


def counted(result: Result) -> str:
    return ", ".join(f"{count} {what}" for what, count in result[1].items() if count) or "no requests"


def compare(bench: Bench, name: str, setting: Setting, options: argparse.Namespace) -> list[str]:
    """Measures and reports a row, and returns its failures. A program that has failed is not tried again."""
    results: dict[str, list[Result]] = defaultdict(list)
    failures: dict[str, str] = {}
    programs = [program for program in ROWS[name].programs.split() if program in options.programs]
    for number in range(options.rounds):
        for program in [program for program in programs[:: (-1) ** number] if program not in failures]:
            started = time.monotonic()
            try:
                result = measure(bench, ROWS[name], setting, program)
            except Exception as error:
                failures[program] = f"{name} failed with {program}: {error}"
                print(failures[program], file=sys.stderr)
                continue
            results[program].append(result)
            values, seconds = ", ".join(f"{value:.2f}" for value in result[0]), time.monotonic() - started
            print(f"{name}, {program}: {values}; {counted(result)}; done in {seconds:.0f} s", file=sys.stderr)
    report(bench, name, results, list(failures.values()))
    return list(failures.values())


def main() -> None:
    bench, options, failures = Bench(), parse_options(), []
    if os.geteuid() != 0:
        sys.exit("mounts need root")
    for variable in list(os.environ):
        if variable.startswith(("AWS_", "RCLONE_")) or variable.lower().endswith("_proxy"):
            del os.environ[variable]
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    with tempfile.TemporaryDirectory(prefix="reads-") as work:
        for name in options.only:
            failures += compare(
                bench, name, prepare(bench, ROWS[name], Path(work).resolve(), options.deadline), options
            )
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
