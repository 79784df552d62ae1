"""Runs one sequence on a new fleet, and asks the oracle after each step."""

import shutil
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from . import oracle
from .processes import SetupError, interrupted
from .s3 import Minio
from .steps import NotApplicableError, Step
from .stores import Stores
from .world import Consent, ViolationError, World


@dataclass(frozen=True)
class Record:
    step: object
    # `done`, `refused`, `skipped` or `failed`.
    outcome: str
    message: str = ""
    seconds: float = 0

    def __str__(self) -> str:
        return f"{self.step}" if self.outcome == "done" else f"{self.step}  # {self.outcome} {self.message}".rstrip()


@dataclass
class Run:
    directory: Path
    records: list[Record] = field(default_factory=list)
    violation: ViolationError | None = None
    # Why the test could not go on.
    error: str | None = None

    @property
    def steps(self) -> list[object]:
        return [record.step for record in self.records if record.outcome != "skipped"]

    def take[AnyStep](self, steps: Sequence[AnyStep], take_one: Callable[[AnyStep], Record]) -> None:
        for step in steps:
            if interrupted.is_set():
                raise SetupError("interrupted")
            self.records.append(Record(step, "failed"))
            self.records[-1] = take_one(step)

    @contextmanager
    def noting_failure(self) -> Iterator[None]:
        try:
            yield
        except ViolationError as violation:
            self.violation = violation
        except SetupError as error:
            self.error = str(error)
        except Exception:
            self.error = traceback.format_exc()

    def discard(self) -> None:
        shutil.rmtree(self.directory, ignore_errors=True)


class AnyRunner(Protocol):
    """Runs the steps of its own kind of sequence."""

    def run(self, steps: Sequence[Any]) -> Run: ...


@dataclass(frozen=True)
class Runner:
    program: Path
    servers: Sequence[Minio]
    can_mount: bool

    def run(self, steps: Sequence[Step]) -> Run:
        """The run's directory stays, with its folders and logs, until it is discarded."""
        run = Run(Path(tempfile.mkdtemp(prefix="sequence-")).resolve())
        world = World(self.program, Stores(run.directory, self.servers, self.can_mount))
        try:
            with run.noting_failure():
                world.fleet.start()
                run.take(steps, lambda step: _take(world, step))
        finally:
            world.fleet.stop()
            world.stores.unmount()
        return run


def _take(world: World, step: Step) -> Record:
    started = time.monotonic()
    world.consent = Consent()
    before, promised = oracle.owners(world), oracle.promises(world)
    try:
        result = step.run(world)
    except NotApplicableError:
        return Record(step, "skipped")
    if world.consent.storage:
        # Mirrors that were removed on request matched their sources before.
        world.edited_at = time.time()
    for name, dataset in world.model.datasets.items():
        # The files are still those from before the step, when the mirror of a new cutover may have been behind.
        if not dataset.cutover or world.source(dataset) == before.sources.get(name):
            listing = world.listing(dataset)
            if listing or dataset.is_rescan_pending:
                dataset.current = listing
    if step.wakes_followers:
        world.wait_for_followers()
    old = world.files
    _observe(world)
    oracle.check_places(world, before, old)
    oracle.check_last_bytes(world, before, promised, old)
    oracle.check_no_going_back(world, before, old)
    oracle.check_restore_points(world)
    if result.ok:
        step.check(world)
    oracle.check_followers(world)
    try:
        oracle.check_kept(world)
    except ViolationError:
        # A home may have been replaced between the readings of the catalog and of the files.
        world.catalog = world.read_catalog_when_idle()
        oracle.check_kept(world)
    message = "" if result.ok else result.message.replace(str(world.stores.local), "")
    return Record(step, "done" if result.ok else "refused", message, time.monotonic() - started)


def _observe(world: World) -> None:
    world.catalog = catalog = world.read_catalog_when_idle()
    old, world.files = world.files, world.stores.read()
    world.gone |= old.items() - world.files.items()
    model = world.model
    model.datasets = {name: it for name, it in model.datasets.items() if name in catalog.datasets}
    model.storages = {name: it for name, it in model.storages.items() if name in catalog.storages}
    running = dict(catalog.running)
    model.followers = {name: it for name, it in model.followers.items() if it.is_scheduled or name in running}
