"""Copy rules, drains, and what brings a dataset back after its source or all hubs are lost."""

import time
from collections import Counter
from dataclasses import dataclass
from typing import Any

from .. import oracle
from ..catalog import read_catalog, read_version
from ..fleet import Fleet, Result
from ..model import Holder, Model, Promise, RestorePoint
from ..plan import Plan
from ..processes import within
from ..stores import below
from ..world import SHORT_WAIT, Consent, ViolationError, World
from .base import OnDataset, Step, require

FIRST_SEED = 1_000_000


def _use_mirrors(world: World, name: str) -> bool:
    """Notes that the hub may write the dataset's mirror in any Storage. Returns whether each can keep versions."""
    dataset, can_keep = world.model.datasets[name], True
    for storage, root in world.model.storages.items():
        target = world.target(name, storage, "")
        world.use(world.place(target), ("mirror", dataset.serial, root, target))
        can_keep &= target != root and len(world.mirrors(name, storage)) < 2
    homes = _status(world.fleet, name).get("homes", [])
    # By the manual, a mirror that was synced to a named version is left alone.
    return can_keep and not any(home.get("keeping", {}).get("restored") for home in homes)


def _wait_for_rules(world: World, dataset: str | None = None) -> None:
    """Waits until the operations of a deleted rule or an ended drain have stopped."""

    def have_stopped() -> bool:
        tended = read_catalog(world.fleet).tended
        return dataset not in tended if dataset else tended <= world.model.rules

    world.is_calm &= within(SHORT_WAIT, have_stopped)


def _promised(world: World, dataset: str | None = None) -> list[Promise]:
    return [it for it in oracle.promises(world) if dataset in (None, it.holder.dataset)]


@dataclass
class Protect(OnDataset):
    """Waits until a rule is met. Unless it `stays`, the rule is deleted again."""

    copies: int = 1
    stays: bool = False
    first_seed = FIRST_SEED
    weight = 2.0

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        storages = plan.storages()
        for storage in storages:
            plan.places.setdefault(f"{plan.dataset} in {storage}", f"{plan.places[storage]}/{plan.dataset}")
        return cls(plan.dataset, max(len(storages) - plan.chance(0.3), 1), plan.chance(0.5))

    def run(self, world: World) -> Result:
        dataset, model = self.subject(world), world.model
        require(len(model.storages) >= self.copies)
        self._kept = {it.version for it in _promised(world, self.dataset)}
        has_tags = all(tag in self._kept or files == dataset.current for tag, files in dataset.tags.items())
        mirrored = [below(world.files, holder.place) for _, holder in world.copies(self.dataset)]
        # By the manual, a rule stops at a source of which half was replaced or removed.
        changes_few = all(2 * len(it.items() - dataset.current.items()) < max(len(it), 1) for it in mirrored)
        is_followed = any(it.dataset == self.dataset for it in model.followers.values())
        harmless = _use_mirrors(world, self.dataset) and has_tags and changes_few
        harmless &= not is_followed and not dataset.was_cut_over
        world.consent = Consent(self.dataset)
        if self.dataset in model.rules and world.listing(dataset):
            # A rule that is in force has its own times for that.
            world.command("dataset", "rescan", self.dataset, harmless=True)
        result = world.command("protect", self.dataset, f"--copies={self.copies}", "--wait", harmless=harmless)
        self._version = read_version(world.fleet, self.dataset) if result.ok else {}
        self._number = int(_status(world.fleet, self.dataset).get("version", 0))
        world.is_calm &= result.ok
        if self.stays and world.fleet.run("get", "copyrule", self.dataset).ok:
            model.rules.add(self.dataset)
        else:
            _delete_rule(world, self.dataset)
        return result

    def check(self, world: World) -> None:
        source = world.source(self.subject(world))
        files = dict(world.gone_unnoticed - world.files.items())
        places = {it.place for copy, it in world.copies(self.dataset) if copy.state == "Ready" and it.place != source}

        def is_whole(place: str) -> bool:
            found = below(world.files, place).items() | below(files, place).items()
            return any(it.items() <= found for it in (self._version, self.subject(world).current))

        if len(whole := [place for place in places if is_whole(place)]) < self.copies:
            detail = f"{self.dataset} is whole in {sorted(whole)}, of {sorted(places)}; {self.copies} were asked for"
            raise ViolationError("a rule is met but copies are missing", detail)
        intact = {place for place in whole if self._version.items() <= below(world.files, place).items()}
        if self._version == self.subject(world).current:
            world.restore_points.append(RestorePoint(self.subject(world), self._number, self._version, intact))
            oracle.note_moment(world, self.dataset)
        keepers = Counter(tag for tag, _ in {(it.version, it.holder.place) for it in _promised(world, self.dataset)})
        for tag in self._kept:
            if world.is_calm and keepers[tag] < self.copies:
                detail = f"{keepers[tag]} copies keep {self.dataset}@{tag}; {self.copies} were asked for"
                raise ViolationError("a rule is met but a tagged version lacks copies", detail)


def _delete_rule(world: World, name: str) -> Result:
    # A pass that is cut short leaves its mirror incomplete.
    world.is_calm &= name not in read_catalog(world.fleet).tended
    result = world.command("delete", "copyrule", name, "--ignore-not-found", "--wait", harmless=True)
    world.model.rules.discard(name)
    _wait_for_rules(world, name)
    return result


@dataclass
class Unprotect(OnDataset):
    first_seed = FIRST_SEED

    def run(self, world: World) -> Result:
        require(self.dataset in world.model.rules)
        return _delete_rule(world, self.dataset)


@dataclass
class Drain(Step):
    """Waits until a Storage is drained, then lets it take copies again."""

    storage: str
    first_seed = FIRST_SEED

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.storage)

    def run(self, world: World) -> Result:
        model = world.model
        require(self.storage in model.storages and len(model.storages) > 1)
        self._moved = {it.dataset for it, _ in world.copies(storage=self.storage)}
        self._kept = {(it.holder.dataset, it.version) for it in _promised(world)}
        can_keep = [_use_mirrors(world, name) for name in self._moved]
        is_plain = not any(world.is_followed(name) or model.datasets[name].was_cut_over for name in self._moved)
        world.consent = Consent(storage=self.storage, moved=self._moved)
        result = world.command("storage", "drain", self.storage, "--wait", harmless=all(can_keep) and is_plain)
        self._left = [it.uri for it in read_catalog(world.fleet).copies if it.storage == self.storage]
        world.is_calm &= result.ok
        world.fleet.must("storage", "drain", self.storage, "--undo")
        _wait_for_rules(world)
        return result

    def check(self, world: World) -> None:
        if self._left:
            raise ViolationError("a Storage is drained but has copies", ", ".join(self._left))
        if not world.is_calm:
            return
        if lost := self._moved - {it.dataset for it, _ in world.copies() if it.state == "Ready"}:
            raise ViolationError("a drain removed a copy without replacing it", f"of {sorted(lost)}")
        if given_up := self._kept - {(it.holder.dataset, it.version) for it in _promised(world)}:
            raise ViolationError("a drain gave up a tagged version", f"{sorted(given_up)}")


@dataclass
class FailOver(OnDataset):
    """Removes the source, unless that `lives`, and makes a copy the source: that in `storage`, or the latest."""

    storage: str = ""
    lives: bool = False
    kill: str = ""
    first_seed = FIRST_SEED
    wakes_followers = True

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.storage if plan.chance(0.5) else "", plan.chance(0.1), plan.victim())

    def run(self, world: World) -> Result:
        dataset, copies = self.subject(world), list(world.copies(self.dataset, self.storage or None))
        source = world.source(dataset)
        require(copies and "/" in source)
        if not self.lives:
            world.remove(source)
        harmless = self.is_plain(world) and not self.lives and all(it.kind != "home" for it, _ in copies)
        earlier = _status(world.fleet, self.dataset).get("cutover")
        world.consent = Consent(self.dataset)
        to = [f"--to={self.storage}"] if self.storage else []
        result = world.operation("cutover", self.dataset, *to, "--source-lost", harmless=harmless, kill=self.kill)
        world.is_calm, dataset.was_cut_over = False, True
        cutover = _status(world.fleet, self.dataset).get("cutover")
        if not cutover or (earlier and cutover["time"] == earlier["time"]):
            if result.ok and not cutover:
                raise ViolationError("a cutover is Complete but the source is the same", self.dataset)
            return result
        dataset.cutover = holder = source_holder(world, self.dataset, cutover)
        files = world.stores.read()
        dataset.current = read_version(world.fleet, self.dataset)
        oracle.check_complete("a cutover from a lost source", dataset.current, files, [holder.place])
        dataset.foreign = set(below(files, holder.place).keys() - dataset.current.keys())
        world.orphans = [it for it in world.orphans if it.holder.place != holder.place]
        return result


def _status(fleet: Fleet, dataset: str) -> dict[str, Any]:
    return dict(fleet.get("dataset", dataset).get("status", {}))


def source_holder(world: World, dataset: str, cutover: dict[str, Any]) -> Holder:
    root = world.model.storages[cutover["storage"]]
    place = world.place(world.stores.locate(cutover["source"]["mountPoint"], root))
    return Holder(dataset, cutover["storage"], place, world.place(root))


@dataclass
class AdoptInNewFleet(Step):
    """The hub and the agent are lost with their disks. A new fleet creates the Storages again and adopts them."""

    first_seed = FIRST_SEED
    weight = 0.3

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        plan.existing.discard("safe")
        return cls()

    def run(self, world: World) -> Result:
        old = world.model
        require(list(world.copies()) and list(world.fleet.agents) == ["a"])
        # A mirror that was written to as the source differs from its description, and is rightly adopted as incomplete.
        written = {dataset.changed_mirror for dataset in old.datasets.values()}
        self._copies = {
            (it.kind, holder) for it, holder in world.copies() if it.kind != "kept" and holder not in written
        }
        self._kept = {(it.version, it.holder) for it in _promised(world)}
        uids = {name: world.fleet.get("dataset", name)["metadata"]["uid"] for name in old.datasets}
        # Followers may be cut short, and a mirror that is the whole Storage has no description.
        world.is_calm &= not old.followers and not old.rules and all(it.place != it.root for _, it in self._copies)
        _wait_for_descriptions(world)
        world.files = world.stores.read()
        self._readable = [it for name in old.datasets for it in oracle.readable_versions(world, name)]
        # Storages know the times of a version only from when they got it.
        known = {(id(old.datasets[it.dataset]), it.number) for it in self._readable}
        world.moments = [it for it in world.moments if (id(it.dataset), it.number) in known]
        world.fleet.stop()
        world.orphans, world.forgotten, world.snapshot = [], [], None
        world.model = Model(storages=dict(old.storages))
        world.fleet = fleet = Fleet(
            world.fleet.program, world.stores.directory / f"fleet-{world.serial()}", world.stores
        )
        fleet.start()
        for name, root in old.storages.items():
            where = [f"--uri={world.stores.uri(root.name)}", *world.stores.options(root.name)]
            world.command("storage", "create", name, "--cluster=a", *where, harmless=True, waits=False)
        names = sorted(read_catalog(fleet).storages, reverse=world.serial() % 2 == 0)
        results = [fleet.run("storage", "adopt", name) for name in names]
        for name in read_catalog(fleet).datasets:
            self._take_back(world, name, old, uids.get(name))
        if not world.is_calm:
            world.gone_unnoticed |= world.gone
        return next((it for it in results if not it.ok), Result(True, b"", ""))

    def _take_back(self, world: World, name: str, old: Model, uid: str | None) -> None:
        """Keeps an adopted dataset if it is the one that the user last had. Deleted ones may have left copies."""
        status, dataset = _status(world.fleet, name), old.datasets.get(name)
        cutover = status.get("cutover")
        is_known = not cutover or cutover["storage"] in world.model.storages
        source = source_holder(world, name, cutover) if cutover and is_known else None
        if not dataset or uid not in status.get("earlierUids", []) or not is_known or source != dataset.cutover:
            if dataset and world.is_calm and uid in status.get("earlierUids", []):
                raise ViolationError("an adopted dataset has another source", f"{source}, not {dataset.cutover}")
            world.is_calm = False
            world.fleet.must("delete", "dataset", name, "--keep-copies", "--wait")
            return
        world.model.datasets[name] = dataset
        tags = {tag for version in status.get("versions", []) for tag in version.get("tags", [])}
        dataset.tags = {tag: files for tag, files in dataset.tags.items() if tag in tags}
        if not dataset.origin.is_folder and not cutover:
            # A Storage holds no keys.
            world.command(
                "dataset", "set-source", name, *world.stores.options(dataset.origin.name), "--wait", harmless=True
            )
        world.is_calm &= not (cutover and not dataset.origin.is_folder)

    def check(self, world: World) -> None:
        oracle.check_adopted(world, self._readable)
        for promise in _promised(world):
            name, tag = promise.holder.dataset, promise.version
            if read_version(world.fleet, name, tag) != world.model.datasets[name].tags[tag]:
                raise ViolationError("an adopted tag has other files", f"{name}@{tag}")
        if not world.is_calm:
            return
        if lost := self._copies - {(it.kind, holder) for it, holder in world.copies() if it.state == "Ready"}:
            raise ViolationError("an intact copy was not adopted", ", ".join(sorted(it.place for _, it in lost)))
        if given_up := self._kept - {(it.version, it.holder) for it in _promised(world)}:
            detail = ", ".join(sorted(f"{tag} in {holder.place}" for tag, holder in given_up))
            raise ViolationError("a kept version was not adopted", detail)


def _wait_for_descriptions(world: World) -> None:
    """Descriptions are written in the background, soon after a change."""
    quiet_since = time.monotonic()

    def are_written() -> bool:
        nonlocal quiet_since
        homes = [home for name in world.model.datasets for home in _status(world.fleet, name).get("homes", [])]
        descriptions = [home.get("claim", {}).get("description", {}) for home in homes]
        if not all(it.get("written") and not it.get("writing") for it in descriptions):
            quiet_since = time.monotonic()
        return time.monotonic() > quiet_since + 1

    within(2 * SHORT_WAIT if world.is_calm else 5, are_written)
