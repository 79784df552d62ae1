"""Counts what followers cost over time, and prints the totals once a minute. Run it with `just follower-costs`.

One follower of a bucket stays idle. With `--changing`, ten follow sources in which a file changes every ten seconds.
"""

import argparse
import contextlib
import os
import re
import shutil
import sqlite3
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from sequences.fleet import Fleet
from sequences.s3 import Minio
from sequences.stores import Stores

CHANGE_SECONDS = 10


def metric(text: bytes, name: str) -> int:
    """The sum of the Prometheus series that match the pattern `name`."""
    return round(sum(map(float, re.findall(rf"^{name}\S* (\S+)$", text.decode(), re.MULTILINE))))


def write(stores: Stores, source: str, number: int) -> None:
    stores.write(f"{source}/{number // 100}/{number}", os.urandom(16))


def follow(fleet: Fleet, stores: Stores, sources: list[str], target: str, files: int) -> None:
    fleet.must("storage", "create", "copies", "--cluster=a", "--uri", stores.uri(target), *stores.options(target))
    for source in sources:
        for number in range(files):
            write(stores, source, number)
        name = source.replace("/", "-")
        fleet.must("dataset", "create", name, "--source", stores.uri(source), *stores.options(source))
        fleet.must("sync", name, "--to=copies", "--follow")


def count(fleet: Fleet, minio: Minio) -> dict[str, int]:
    of_minio = minio.request("GET", "/minio/v2/metrics/cluster") or b""
    kubectl = ["kubectl", f"--kubeconfig={fleet.kubeconfig}", "get", "--raw=/metrics"]
    of_hub = subprocess.check_output(kubectl, env=fleet.env)
    counts = {
        "listings": metric(of_minio, 'minio_s3_requests_total{api="listobjects'),
        "store writes": metric(of_hub, "fluvial_hub_revision"),
        "passes": fleet.query("select coalesce(sum(passes), 0) as n from syncs")[0]["n"],
        "versions": fleet.query("select coalesce(sum(version), 0) as n from datasets")[0]["n"],
    }
    for name, directory in [("hub", "hub"), ("agent", "a")]:
        counts[f"{name} blocks"] = count_blocks(fleet.directory / directory / "blocks")
    return counts


def count_blocks(directory: Path) -> int:
    """Counts in a copy of the database, because a running hub locks it."""
    with tempfile.TemporaryDirectory() as copy:
        for file in directory.glob("blocks.db*"):
            shutil.copy(file, copy)
        with contextlib.closing(sqlite3.connect(f"{copy}/blocks.db")) as database:
            return int(database.execute("select count(*) from blocks").fetchone()[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--changing", action="store_true", help="five folders and five buckets that keep changing")
    parser.add_argument("--files", type=int, default=1200, help="in each source")
    parser.add_argument("--minutes", type=int, default=70)
    options = parser.parse_args()
    changing = [f"{store}/{number}" for store in ("disk", "s3") for number in range(5) if options.changing]
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="follower-costs-")))
        minio = Minio(directory / "minio")
        minio.server.env["MINIO_PROMETHEUS_AUTH_TYPE"] = "public"
        cleanup.callback(minio.server.kill)
        minio.start()
        stores = Stores(directory, [minio], can_mount=False)
        fleet = Fleet(Path(os.environ["FLUVIAL_BIN"]), directory / "fleet", stores)
        cleanup.callback(fleet.stop)
        fleet.start()
        follow(fleet, stores, changing or ["s3/idle"], "disk/copies" if changing else "s3/copies", options.files)
        began = time.monotonic()
        for step, seconds in enumerate(range(0, options.minutes * 60 + 1, CHANGE_SECONDS)):
            time.sleep(max(0, began + seconds - time.monotonic()))
            for source in changing:
                write(stores, source, step % options.files)
            if seconds % 60 == 0:
                counts = ", ".join(f"{value} {name}" for name, value in count(fleet, minio).items())
                print(f"minute {seconds // 60}: {counts}", flush=True)


if __name__ == "__main__":
    main()
