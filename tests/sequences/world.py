"""One run: its stores and fleet, the model of both, and the means by which steps act on them."""

import itertools
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from .catalog import Catalog, Copy, read_catalog
from .fleet import PATIENCE, Fleet, Result
from .model import Dataset, Holder, Model, Moment, Orphan, Promise, RestorePoint
from .processes import within
from .stores import KEPT, Files, Location, Stores, below, contents, inside, overlap

# How long a command may take that might be waiting for something that never comes.
SHORT_WAIT = 15


class ViolationError(Exception):
    """Fluvial broke a rule. Two sequences fail in the same way if their `rule` is the same."""

    def __init__(self, rule: str, detail: str) -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule = rule


@dataclass
class Consent:
    """What the running step has told Fluvial to do."""

    # The dataset whose copies it may write, and the Storage whose copies it may remove.
    dataset: str | None = None
    storage: str | None = None
    # The datasets whose copies it may move out of that Storage.
    moved: set[str] = field(default_factory=set)
    repository: bool = False
    # The versions of that dataset that it may give up.
    current: bool = False
    tags: set[str] = field(default_factory=set)
    # The mirror that it takes over.
    take_over: str | None = None


class World:
    def __init__(self, program: Path, stores: Stores) -> None:
        self.stores = stores
        self.fleet = Fleet(program, stores.directory / "fleet", stores)
        self.model = Model()
        self.snapshot: tuple[Path, Model] | None = None
        self.consent = Consent()
        # As last observed, with the test's own edits since.
        self.files: Files = {}
        self.catalog = Catalog()
        self.edited_at = 0.0
        # What outlives the hub's memory.
        self.orphans: list[Orphan] = []
        self.forgotten: list[Promise] = []
        self.keep_backups = 0
        # The files that went at any time, and those of them whose loss the hub cannot know of.
        self.gone: set[tuple[str, bytes]] = set()
        self.gone_unnoticed: set[tuple[str, bytes]] = set()
        self.restore_points: list[RestorePoint] = []
        self.moments: list[Moment] = []
        # The places of the copies whose files, or whose kept files, the test has changed.
        self.touched: set[str] = set()
        # While nothing is lost, stale or overlapping, ordinary commands must succeed.
        self.is_calm = True
        self._used: list[tuple[str, object]] = []
        self._serials = itertools.count(20)

    def serial(self) -> int:
        return next(self._serials)

    # Places

    def place(self, location: Location) -> str:
        return self.stores.place(location)

    def source(self, dataset: Dataset) -> str:
        return dataset.cutover.place if dataset.cutover else self.place(dataset.origin)

    def listing(self, dataset: Dataset, files: Files | None = None) -> Files:
        files = below(self.files if files is None else files, self.source(dataset))
        return {path: body for path, body in files.items() if not any(inside(path, it) for it in dataset.foreign)}

    def holder(self, copy: Copy) -> Holder:
        storage = self.model.storages[copy.storage]
        return Holder(
            copy.dataset, copy.storage, self.place(self.stores.locate(copy.uri, storage)), self.place(storage)
        )

    def copies(self, dataset: str | None = None, storage: str | None = None) -> Iterator[tuple[Copy, Holder]]:
        for copy in self.catalog.copies:
            is_known = copy.dataset in self.model.datasets and copy.storage in self.model.storages
            if is_known and dataset in (None, copy.dataset) and storage in (None, copy.storage):
                yield copy, self.holder(copy)

    def mirrors(self, dataset: str, storage: str) -> list[Location]:
        root = self.model.storages[storage]
        return [self.stores.locate(it.uri, root) for it, _ in self.copies(dataset, storage) if it.kind == "mirror"]

    def target(self, dataset: str, storage: str, path: str) -> Location:
        """Where a sync writes, by the manual."""
        root = self.model.storages[storage]
        return root.join(path.strip("/")) if path else next(iter(self.mirrors(dataset, storage)), root.join(dataset))

    def use(self, place: str, owner: object) -> None:
        """Notes who uses a place. Once two have used the same, Fluvial may refuse anything."""
        if any(overlap(place, other) and owner != other_owner for other, other_owner in self._used):
            self.is_calm = False
        self._used.append((place, owner))

    def is_shared(self, place: str) -> bool:
        owners = [owner for other, owner in self._used if overlap(place, other)]
        return any(owner != owners[0] for owner in owners)

    def is_used(self, place: str) -> bool:
        return any(inside(place, other) for other, _ in self._used)

    def is_followed(self, dataset: str) -> bool:
        return dataset in self.model.rules or any(it.dataset == dataset for it in self.model.followers.values())

    # The user's own edits

    def write(self, path: str, body: bytes | None = None) -> None:
        body = body or contents(self.serial())
        self.stores.write(path, body)
        self._forget(path)
        self.files[path] = body

    def fill(self, place: str) -> None:
        for name in ("f1", "f2", "f3", "d/f4"):
            self.write(f"{place}/{name}")

    def remove(self, place: str) -> None:
        self.stores.remove(place)
        self._forget(place)

    def _forget(self, place: str) -> None:
        holders = [holder for _, holder in self.copies()]
        self.touched |= {it.place for it in holders if overlap(place, it.place) or overlap(place, f"{it.root}/{KEPT}")}
        # A restore point counts on its copies even after the hub has forgotten them.
        self.touched |= {it for point in self.restore_points for it in point.places if overlap(place, it)}
        for path in [path for path in self.files if inside(path, place)]:
            self.gone_unnoticed.add((path, self.files.pop(path)))
        self.edited_at = time.time()

    # Commands

    def command(self, *arguments: str, harmless: bool = False, waits: bool = True, patient: bool = False) -> Result:
        """Runs a command that Fluvial may refuse, unless it is harmless and all is calm.

        A step that will count a failure as a violation must be `patient`, so that a busy machine cannot cause one.
        """
        must_succeed = harmless and self.is_calm
        timeout = [f"--timeout={PATIENCE if must_succeed or patient else SHORT_WAIT}s"] if waits else []
        result = self.fleet.run(*arguments, *timeout)
        if must_succeed and not result.ok:
            raise ViolationError("a harmless command failed", f"fluvial {arguments[0]}: {result.message}")
        return result

    def operation(self, *arguments: str, harmless: bool = False, kill: str = "", patient: bool = False) -> Result:
        """Runs an operation to its end, or cancels it. `kill` names a process to kill and restart meanwhile."""
        name = f"once-{self.serial()}"
        if not kill:
            result = self.command(*arguments, f"--name={name}", "--wait", harmless=harmless, patient=patient)
        else:
            no_wait = ["--no-wait"] if arguments[0] in ("cutover", "verify") else []
            result = self.command(*arguments, f"--name={name}", *no_wait, waits=False)
            if result.ok:
                # Best of all in the middle of its writes.
                within(1, lambda: self.stores.read() != self.files)
                self.restart(kill)
                result = self.fleet.run("op", "wait", name, f"--timeout={3 * SHORT_WAIT}s")
        if not result.ok and name in dict(read_catalog(self.fleet).running):
            self.is_calm = False
            self.cancel(name)
        return result

    def cancel(self, name: str) -> None:
        self.fleet.run("op", "cancel", name)
        self.fleet.run("op", "wait", name, f"--timeout={SHORT_WAIT}s")

    def restart(self, process: str) -> None:
        self.is_calm = False
        if process == "hub":
            self.fleet.hub.kill()
            self.fleet.start_hub()
        elif process in self.fleet.agents:
            self.fleet.agents[process].kill()
            self.fleet.start_agent(process)

    # Waiting

    def wait_for_followers(self) -> None:
        """Gives each follower the time for a pass. One that rightly refuses to write takes all of that time."""
        followers = [it for it in self.model.followers.values() if it.dataset in self.model.datasets]
        wanted = [(self.place(it.target), self.listing(self.model.datasets[it.dataset])) for it in followers]

        def have_passed() -> bool:
            files = self.stores.read()
            return all(source and source.items() <= below(files, place).items() for place, source in wanted)

        if followers:
            within(12 if any(it.is_scheduled for it in followers) else 5, have_passed)

    def read_catalog_when_idle(self) -> Catalog:
        """The catalog after the work that a command has left behind, such as the removal of a replaced home."""
        readings: list[Catalog] = []

        def is_idle() -> bool:
            readings.append(read_catalog(self.fleet))
            is_removing = any(copy.state == "Removing" for copy in readings[-1].copies)
            is_busy = is_removing or readings[-1].tended
            return not is_busy and not any(name.startswith("once-") for name, _ in readings[-1].running)

        within(3, is_idle)
        return readings[-1]
