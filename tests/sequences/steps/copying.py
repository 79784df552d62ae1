"""Syncs, migrations, verification and cutovers."""

import time
from dataclasses import dataclass

from .. import oracle
from ..fleet import Result, has_option
from ..model import Follower, Holder
from ..plan import Plan
from ..stores import below, overlap
from ..world import Consent, ViolationError, World
from .base import DONE, OnCopy, OnDataset, Step, ToMirror, require


@dataclass
class Sync(ToMirror):
    tag: str = ""
    max_delete: int = 0
    take_over: bool = False
    kill: str = ""
    weight = 5

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        tag = plan.tag if plan.chance(0.08) else ""
        take_over = plan.is_hub_stale and plan.chance(0.25)
        return cls(plan.dataset, plan.storage, plan.path(), tag, 1000 * plan.chance(0.3), take_over, plan.victim())

    def run(self, world: World) -> Result:
        require(not self.tag or self.tag in self.subject(world).tags)
        target, arguments, harmless = self.aim(world)
        place = world.place(target)
        world.consent.current = bool(self.tag)
        if self.max_delete:
            arguments.append(f"--max-delete={self.max_delete}")
        if self.take_over and has_option(world.fleet.program, "sync", "--take-over"):
            arguments.append("--take-over")
            world.consent.take_over = place
            world.orphans = [it for it in world.orphans if not overlap(it.holder.place, place)]
            world.forgotten = [it for it in world.forgotten if not overlap(it.holder.place, place)]
        version = f"{self.dataset}@{self.tag}" if self.tag else self.dataset
        earlier = below(world.files, place)
        result = world.operation("sync", version, *arguments, harmless=harmless and not self.tag, kill=self.kill)
        if result.ok and harmless and world.is_calm and not self.tag:
            left = earlier.keys() & below(world.stores.read(), place).keys() - self.subject(world).current.keys()
            if left:
                raise ViolationError("a sync is Complete but its copy differs", f"{place} still has {sorted(left)}")
        return result

    def check(self, world: World) -> None:
        dataset = self.subject(world)
        if self.tag and world.is_followed(self.dataset):
            return
        if not self.tag and dataset.current and not world.listing(dataset):
            raise ViolationError("a sync is Complete without its source", f"{world.source(dataset)} has no files")
        place = world.place(world.target(self.dataset, self.storage, self.path))
        oracle.check_complete("a sync", dataset.tags[self.tag] if self.tag else dataset.current, world.files, [place])


@dataclass
class Follow(ToMirror):
    scheduled: bool = False

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.storage, plan.path(), plan.chance(0.25))

    def run(self, world: World) -> Result:
        target, arguments, harmless = self.aim(world)
        name = f"follower-{world.serial()}"
        how = ["--schedule=@every 10s"] if self.scheduled else ["--follow", "--interval=1s", "--wait"]
        result = world.command(
            "sync", self.dataset, *arguments, f"--name={name}", *how, harmless=harmless, waits=not self.scheduled
        )
        # One whose first pass has failed goes on trying.
        if result.ok or world.fleet.run("get", "datamigrate", name).ok:
            world.model.followers[name] = Follower(self.dataset, self.storage, target, self.scheduled)
        if result.ok and self.scheduled:
            world.is_calm = False
            world.wait_for_followers()
        return result


@dataclass
class Unfollow(OnDataset):
    def run(self, world: World) -> Result:
        names = [name for name, it in world.model.followers.items() if it.dataset == self.dataset]
        require(names)
        for name in names:
            world.command("delete", "datamigrate", name, "--ignore-not-found", "--wait", harmless=True)
            del world.model.followers[name]
        # A pass that was cut short leaves its mirror incomplete.
        world.is_calm = False
        return DONE


@dataclass
class Migrate(OnCopy):
    move: bool = False
    kill: str = ""
    weight = 2

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.storage, plan.chance(0.4), plan.victim())

    def run(self, world: World) -> Result:
        dataset, root = self.subject(world), self.root(world)
        world.use(world.place(root.join(f"default/{self.dataset}")), ("home", dataset.serial, root))
        world.consent = Consent(self.dataset)
        arguments = [f"--to={self.storage}", f"--mode={'move' if self.move else 'copy'}"]
        return world.operation("migrate", self.dataset, *arguments, harmless=self.is_plain(world), kill=self.kill)

    def check(self, world: World) -> None:
        # By the manual it copies the last version if the source cannot be listed.
        if listing := world.listing(self.subject(world)):
            # An outage that has just ended stays on record until the next check of the Storage.
            whole = ("Ready", "Unreachable")
            places = [holder.place for it, holder in world.copies(self.dataset, self.storage) if it.state in whole]
            oracle.check_complete("a migration", listing, world.files, places)


@dataclass
class Verify(OnDataset):
    repair: bool = False

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.chance(0.5))

    def run(self, world: World) -> Result:
        require(list(world.copies(self.dataset)))
        world.consent = Consent(self.dataset if self.repair else None)
        return world.operation("verify", self.dataset, *["--repair"] * self.repair, harmless=self.is_plain(world))

    def check(self, world: World) -> None:
        oracle.check_kept(world, verified=self.dataset)


@dataclass
class Cutover(ToMirror):
    kill: str = ""

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.storage, plan.path(), plan.victim())

    def run(self, world: World) -> Result:
        dataset = self.subject(world)
        target, arguments, harmless = self.aim(world)
        place, wanted, earlier = world.place(target), world.listing(dataset), _cutover_in(world, self.dataset)
        result = world.operation("cutover", self.dataset, *arguments, harmless=harmless, kill=self.kill)
        dataset.was_cut_over = True
        # It has failed, or the mirror was the source already.
        if _cutover_in(world, self.dataset) == earlier:
            return result
        files = world.stores.read()
        if dataset.current and not wanted:
            raise ViolationError("a cutover is Complete without its source", f"{world.source(dataset)} has no files")
        is_other_followed = any(world.is_followed(name) for name in world.model.datasets if name != self.dataset)
        if is_other_followed and oracle.difference(wanted, below(files, place)):
            # The source may hold that dataset's copy, which has been updated meanwhile.
            wanted = world.listing(dataset, files)
        oracle.check_complete("a cutover", wanted, files, [place])
        dataset.cutover = Holder(self.dataset, self.storage, place, world.place(self.root(world)))
        others = below(files, place).keys() - wanted.keys()
        dataset.foreign = {it for it in others if dataset.written.get(f"{place}/{it}") != files[f"{place}/{it}"]}
        world.orphans = [it for it in world.orphans if it.holder.place != place]
        if result.ok:
            oracle.check_listed(world, self.dataset, "a cutover", world.listing(dataset, files))
        return result


def _cutover_in(world: World, dataset: str) -> object:
    """What identifies the dataset's cutover, or None."""
    cutover = world.fleet.get("dataset", dataset).get("status", {}).get("cutover")
    return cutover and (cutover["storage"], cutover["source"]["mountPoint"])


@dataclass
class Undo(OnDataset):
    wakes_followers = True

    def run(self, world: World) -> Result:
        dataset = self.subject(world)
        require(dataset.cutover)
        flags = ["--undo", "--abandon-changes"]
        result = world.operation("cutover", self.dataset, *flags, harmless=not world.is_followed(self.dataset))
        if not _cutover_in(world, self.dataset):
            dataset.cutover, dataset.foreign = None, set()
            # Followers were up to date with the other source.
            world.edited_at = time.time()
        return result

    def check(self, world: World) -> None:
        dataset = self.subject(world)
        if dataset.current and not world.listing(dataset):
            raise ViolationError("an undo is Complete without its source", f"{world.source(dataset)} has no files")
