"""Four processes write to one dataset while its store is slow or away, and a plain folder judges the results.

FLUVIAL_SEED chooses the operations, and FLUVIAL_SECONDS makes each test longer.
"""

import multiprocessing
import os
import random
import threading
from collections import Counter
from contextlib import ExitStack, contextmanager

import pytest
import workload
from support import behind_a_proxy, needs_root

SEED = os.environ.get("FLUVIAL_SEED") or str(random.SystemRandom().randrange(1 << 32))
SECONDS = float(os.environ.get("FLUVIAL_SECONDS", "0"))
WORKERS = 4

pytestmark = pytest.mark.timeout(600 + 2 * SECONDS)


@contextmanager
def disturbed(store, dataset, outage_seconds):
    """Makes the store slow or unreachable now and then, and has the dataset scanned."""
    stop, draw = threading.Event(), random.Random(SEED)

    def disturb():
        while not stop.wait(1):
            dataset.patch({"metadata": {"annotations": {"fluvial.io/rescan-requested": str(draw.random())}}})
            if store:
                store.down = outage_seconds > 0
                stop.wait(outage_seconds)
                store.down, store.delay = False, 0.02
                stop.wait(2)
                store.delay = 0
            stop.wait(draw.uniform(10, 30) if store else 1)

    (thread := threading.Thread(target=disturb)).start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@pytest.fixture(params=["folder", "bucket"])
def target(request, client, tmp_path):
    """A writable dataset, and the proxy in front of its store."""
    if request.param == "folder":
        yield client.create_dataset("out", tmp_path / "source", writable=True), None
        return
    with behind_a_proxy(client, request.getfixturevalue("s3"), "out") as dataset_and_store:
        yield dataset_and_store


def run(work, judge, place):
    print(f"FLUVIAL_SEED={SEED} repeats the operations")
    with multiprocessing.get_context("spawn").Pool(WORKERS) as pool:
        done = pool.starmap(work, [(judge, place, SEED, worker, SECONDS) for worker in range(WORKERS)])
    print(dict(sum(done, Counter())))


def download(dataset, directory):
    """What a new scan finds at the source."""
    dataset.rescan()
    dataset.fs.get(dataset.at(dataset.refresh().version).url("") + "/", str(directory), recursive=True)
    return directory


def assert_alike(judge, *others):
    for top in others:
        for own in judge.glob("*-[0-9]"):
            assert workload.contents(top / own.name) == workload.contents(own), own.name


@needs_root
def test_a_mount_behaves_like_a_folder(target, tmp_path):
    (dataset, store), judge = target, tmp_path / "judge"
    with dataset.mount(tmp_path / "mount") as mount:
        for top in (judge, mount):
            workload.prepare(top)
        # The outage lasts longer than the retries of a single request.
        with disturbed(store, dataset, outage_seconds=8):
            run(workload.through_mount, judge, mount)
        assert workload.shared_results(mount) == workload.shared_results(judge)
        assert_alike(judge, mount)
    stored = download(dataset, tmp_path / "stored")
    assert workload.shared_results(stored) == workload.shared_results(judge)
    assert_alike(judge, stored)


@pytest.mark.parametrize("mounted", [False, pytest.param(True, marks=needs_root)])
def test_the_sdk_behaves_like_a_folder(target, tmp_path, mounted):
    (dataset, store), judge = target, tmp_path / "judge"
    judge.mkdir()
    with ExitStack() as stack:
        if mounted:
            stack.enter_context(dataset.mount(tmp_path / "mount"))
        with disturbed(store, dataset, outage_seconds=8):
            run(workload.through_sdk, judge, dataset)
    assert_alike(judge, download(dataset, tmp_path / "stored"))
