"""The bad days of a protected dataset, and the way back."""

import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from .. import oracle
from ..catalog import is_test_file, read_catalog
from ..fleet import Result
from ..model import Holder, RestorePoint
from ..plan import Plan
from ..processes import within
from ..stores import KEPT, Files, below, inside, overlap
from ..world import SHORT_WAIT, Consent, ViolationError, World
from .base import DONE, NotApplicableError, OnCopy, OnDataset, Step, require
from .protecting import Protect, source_holder

FIRST_SEED = 2_000_000
# Enough for a pass to be caught at work.
NEW_FILES = 60


def let_rule_follow(world: World, dataset: str) -> None:
    """Has the source listed, and gives the rule the time to copy it or to refuse."""
    sql = f"select reason from copy_rules where name = '{dataset}' and reason != 'Copying'"
    if world.fleet.run("dataset", "rescan", dataset, f"--timeout={SHORT_WAIT}s").ok and dataset in world.model.rules:
        within(SHORT_WAIT, lambda: dataset not in read_catalog(world.fleet).tended and world.fleet.query(sql))


def volume_of(world: World, holder: Holder) -> Path:
    """The folder of a copy's Storage, if nothing else is in it, so that a step may unmount it."""
    folder, model = world.stores.folder(holder.root), world.model
    others = [world.source(it) for it in model.datasets.values()]
    others += [world.place(it) for name, it in model.storages.items() if name != holder.storage]
    others += [world.place(model.repository.location)] if model.repository else []
    if not folder or any(overlap(holder.root, place) for place in others):
        raise NotApplicableError
    require({it.dataset for it, _ in world.copies()} == {holder.dataset})
    require(any(inside(path, f"{holder.root}/{KEPT}/claims") for path in world.files))
    return folder


def wait_for_storage(world: World, storage: str, is_away: bool) -> None:
    sql = f"select name from storages where name = '{storage}' and state = 'Unreachable'"
    within(2 * SHORT_WAIT, lambda: bool(world.fleet.query(sql)) == is_away)


def _encrypt(world: World, source: str, names: list[str]) -> None:
    for name in names:
        world.write(f"{source}/locked/f{world.serial()}")
        world.remove(f"{source}/{name}")


@dataclass
class KeepProtected(Protect):
    """A rule that stays, with a copy in each Storage."""

    first_seed = FIRST_SEED
    weight = 0.5

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        super().draw(plan)
        return cls(plan.dataset, max(len(plan.storages()), 1), True)

    def run(self, world: World) -> Result:
        return super().run(world)


@dataclass
class Damage(OnDataset):
    """Ransomware replaces every file of the source: at once, or so slowly that each pass sees only one."""

    gradual: bool = False
    first_seed = FIRST_SEED
    wakes_followers = True

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.chance(0.5))

    def run(self, world: World) -> Result:
        dataset = self.subject(world)
        names = sorted(name for name in world.listing(dataset) if is_test_file(name))
        require(names and not dataset.cutover)
        world.is_calm = False
        slowly = names[:5] if self.gradual else []
        for batch in [*([name] for name in slowly), names[len(slowly) :]]:
            _encrypt(world, world.source(dataset), batch)
            let_rule_follow(world, self.dataset)
        world.consent = Consent(self.dataset, current=True)
        return DONE


@dataclass
class Rot(OnCopy):
    """One file of a copy gets other bytes. It keeps its size, and in a folder its time."""

    first_seed = FIRST_SEED

    def run(self, world: World) -> Result:
        place = self.holder(world).place
        names = sorted(name for name in below(world.files, place) if is_test_file(name))
        sources = [world.source(dataset) for dataset in world.model.datasets.values()]
        require(names and not any(overlap(place, source) for source in sources))
        world.is_calm = False
        path = f"{place}/{names[0]}"
        file = world.stores.folder(path)
        before = file.stat() if file else None
        world.write(path, b"?" * len(world.files[path]))
        if file and before:
            os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
        return DONE


@dataclass
class LoseSourceInPass(OnDataset):
    """The source grows, and is lost while a rule copies that."""

    first_seed = FIRST_SEED
    weight = 0.5
    wakes_followers = True

    def run(self, world: World) -> Result:
        dataset = self.subject(world)
        source, new = world.source(dataset), f"new{world.serial()}"
        require(self.dataset in world.model.rules and "/" in source and not dataset.cutover)
        world.is_calm = False
        for _ in range(NEW_FILES):
            world.write(f"{source}/{new}/f{world.serial()}")
        world.fleet.run("dataset", "rescan", self.dataset, f"--timeout={SHORT_WAIT}s")
        within(5, lambda: any(f"/{new}/" in path and not inside(path, source) for path in world.stores.read_once()))
        world.remove(source)
        within(SHORT_WAIT, lambda: self.dataset not in read_catalog(world.fleet).tended)
        return DONE


@dataclass
class Outage(OnCopy):
    """A folder's volume is unmounted while the source changes or is `damaged`. It may come back `old`."""

    damaged: bool = False
    old: bool = False
    first_seed = FIRST_SEED
    weight = 0.5
    wakes_followers = True

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.storage, plan.chance(0.5), plan.chance(0.4))

    def run(self, world: World) -> Result:
        dataset, holder = self.subject(world), self.holder(world)
        folder, source = volume_of(world, holder), world.source(dataset)
        names = sorted(name for name in world.listing(dataset) if is_test_file(name))
        require(names and not dataset.cutover)
        world.is_calm = False
        volume = world.stores.directory / f"volume-{world.serial()}"
        if self.old:
            shutil.copytree(folder, volume, symlinks=True)
        world.write(f"{source}/{names[0]}")
        let_rule_follow(world, self.dataset)
        world.wait_for_followers()
        world.read_catalog_when_idle()
        world.files = world.stores.read()

        if self.old:
            world.remove(holder.root)
        else:
            folder.rename(volume)
        folder.mkdir()
        wait_for_storage(world, self.storage, is_away=True)
        _encrypt(world, source, names if self.damaged else names[:1])
        let_rule_follow(world, self.dataset)
        world.wait_for_followers()
        if written := below(world.stores.read(), holder.place):
            raise ViolationError("a copy was written below a mount point", f"{min(written)} in {holder.place}")
        shutil.rmtree(folder)
        volume.rename(folder)
        if self.old:
            world.files |= {path: body for path, body in world.stores.read().items() if inside(path, holder.root)}
        wait_for_storage(world, self.storage, is_away=False)
        let_rule_follow(world, self.dataset)
        world.consent = Consent(self.dataset, current=True)
        return DONE


@dataclass
class GoBack(OnDataset):
    """Makes the last version that a rule called protected the source, although the old one may still answer."""

    first_seed = FIRST_SEED
    weight = 0.5
    wakes_followers = True

    def run(self, world: World) -> Result:
        point, intact = self.last_point(world)
        return self.go_back(world, point, intact[0], point.files)

    def last_point(self, world: World) -> tuple[RestorePoint, list[Holder]]:
        """The point, and those of its copies that the test has left alone."""
        dataset = self.subject(world)
        points = [point for point in oracle.restore_points(world) if point.dataset is dataset]
        require(points and not dataset.was_cut_over)
        places = points[-1].places - world.touched
        intact = list(dict.fromkeys(holder for _, holder in world.copies(self.dataset) if holder.place in places))
        require(intact)
        return points[-1], intact

    def go_back(
        self, world: World, point: RestorePoint, to: Holder, wanted: Files, *options: str, patient: bool = False
    ) -> Result:
        dataset = self.subject(world)
        world.consent = Consent(self.dataset, current=True)
        version = f"{self.dataset}@{point.number}"
        result = world.operation("cutover", version, f"--to={to.storage}", "--source-lost", *options, patient=patient)
        world.is_calm, dataset.was_cut_over = False, True
        if cutover := world.fleet.get("dataset", self.dataset)["status"].get("cutover"):
            dataset.cutover = holder = source_holder(world, self.dataset, cutover)
            files = world.stores.read()
            oracle.check_complete("going back", wanted, files, [holder.place])
            dataset.current = wanted
            dataset.foreign = set(below(files, holder.place).keys() - wanted.keys())
            world.orphans = [it for it in world.orphans if it.holder.place != holder.place]
        return result
