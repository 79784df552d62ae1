"""Second mishaps: what goes wrong with the copies and the fleet while they are needed."""

import shutil
import time
from dataclasses import dataclass

from .. import oracle
from ..catalog import is_test_file, read_catalog
from ..fleet import PATIENCE, Result
from ..plan import Plan
from ..processes import within
from ..stores import KEPT, contents, inside
from ..world import SHORT_WAIT, Consent, ViolationError, World
from .base import DONE, NotApplicableError, OnCopy, OnDataset, Step, ToMirror, require
from .protecting import AdoptInNewFleet
from .surviving import GoBack, let_rule_follow, volume_of, wait_for_storage

FIRST_SEED = 3_000_000
SHORT_KEEP = 2
# The time that the files of a reproducible build have.
BUILD_TIME = 1_700_000_000
# MinIO keeps smaller objects together with their metadata.
SEPARATE_SIZE = 300_000


def _require_agents(world: World) -> None:
    require(all(agent.is_running for agent in world.fleet.agents.values()))


def _is_protected(world: World, name: str) -> bool:
    is_met = world.fleet.query(f"select name from copy_rules where name = '{name}' and reason = 'Protected'")
    return bool(is_met) and name not in read_catalog(world.fleet).tended


@dataclass
class AdoptAfterKeep(AdoptInNewFleet):
    """The source is lost, and so are the hubs. A new fleet adopts the Storages when `--keep` has passed."""

    dataset: str
    first_seed = FIRST_SEED

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        plan.existing.discard("safe")
        return cls(plan.dataset)

    def run(self, world: World) -> Result:
        dataset = world.model.datasets.get(self.dataset)
        if not dataset or dataset.cutover or not dataset.origin.is_folder:
            raise NotApplicableError
        require(self.dataset in world.model.rules and list(world.copies()) and list(world.fleet.agents) == ["a"])
        _require_agents(world)
        world.is_calm = False
        world.remove(world.source(dataset))
        world.fleet.run("dataset", "rescan", self.dataset, f"--timeout={SHORT_WAIT}s")
        world.fleet.must("protect", self.dataset, f"--keep={SHORT_KEEP}s")
        # A label is part of the copies' descriptions, so they are written again in any case.
        world.fleet.must("dataset", "label", self.dataset, f"lost={world.serial()}")
        # The points expire as soon as the dataset has a source again.
        world.restore_points = [it for it in world.restore_points if it.dataset is not dataset]
        time.sleep(SHORT_KEEP)
        result = super().run(world)
        time.sleep(2 * SHORT_KEEP)
        return result


@dataclass
class Revert(OnCopy):
    """A rule's folder comes back from an older snapshot of its volume, and the rule repairs it."""

    first_seed = FIRST_SEED
    weight = 0.5
    wakes_followers = True

    def run(self, world: World) -> Result:
        dataset, holder = self.subject(world), self.holder(world)
        folder, source = volume_of(world, holder), world.source(dataset)
        require(not dataset.cutover and world.listing(dataset) and _is_protected(world, self.dataset))
        world.is_calm = False
        snapshot = shutil.copytree(folder, world.stores.directory / f"volume-{world.serial()}", symlinks=True)
        world.write(f"{source}/f{world.serial()}")
        let_rule_follow(world, self.dataset)
        folder.rename(world.stores.directory / f"volume-{world.serial()}")
        folder.mkdir()
        wait_for_storage(world, self.storage, is_away=True)
        shutil.rmtree(folder)
        snapshot.rename(folder)
        wait_for_storage(world, self.storage, is_away=False)
        world.write(f"{source}/f{world.serial()}")
        let_rule_follow(world, self.dataset)
        within(SHORT_WAIT, lambda: _is_protected(world, self.dataset))
        world.files = world.stores.read()
        world.consent = Consent(self.dataset, current=True)
        return DONE


@dataclass
class Return(OnDataset):
    """A file leaves the source, comes back as it was, and does both again."""

    first_seed = FIRST_SEED
    wakes_followers = True

    def run(self, world: World) -> Result:
        dataset = self.subject(world)
        names = sorted(name for name in world.listing(dataset) if is_test_file(name))
        folder = world.stores.folder(world.source(dataset))
        if not folder or dataset.cutover or len(names) < 3:
            raise NotApplicableError
        file, away = folder / names[-1], world.stores.directory / f"away-{world.serial()}"
        for old, new in [(file, away), (away, file)] * 2:
            old.rename(new)
            world.edited_at = time.time()
            if world.fleet.run("dataset", "rescan", self.dataset, f"--timeout={SHORT_WAIT}s").ok:
                oracle.note_moment(world, self.dataset)
                let_rule_follow(world, self.dataset)
        world.consent = Consent(self.dataset, current=True)
        return DONE

    def check(self, world: World) -> None:
        oracle.check_times(world, self.dataset)


@dataclass
class ReadAtTimes(OnDataset):
    """Asks for the dataset as it was at each earlier moment."""

    first_seed = FIRST_SEED

    def run(self, world: World) -> Result:
        require(any(it.dataset is self.subject(world) for it in world.moments))
        oracle.check_times(world, self.dataset)
        return DONE


@dataclass
class MakeAgain(ToMirror):
    """Between server-side syncs, an object is deleted, and made again with other bytes but the same size and time."""

    first_seed = FIRST_SEED

    def run(self, world: World) -> Result:
        dataset = self.subject(world)
        store, _, prefix = world.source(dataset).partition("/")
        require(store == "s3" and world.place(self.root(world)).startswith("s3/") and self.is_plain(world))
        require(world.listing(dataset) and not world.model.followers)
        _, arguments, _ = self.aim(world)
        bucket, key = world.stores.buckets[store], f"{prefix}/built".lstrip("/")
        tags = {f"built-{world.serial()}": body for body in (b"first", b"other")}
        world.consent.current = True
        try:
            for tag, body in tags.items():
                bucket.minio.send("PUT", f"/{bucket.name}/{key}", body=body, mtime=BUILD_TIME)
                synced = world.operation("sync", self.dataset, *arguments, "--server-side")
                tagged = world.fleet.run("dataset", "tag", self.dataset, tag)
                bucket.delete(key)
                for result in (synced, tagged, world.operation("sync", self.dataset, *arguments, "--server-side")):
                    if not result.ok:
                        world.is_calm = False
                        return result
            for tag, body in tags.items():
                read = world.fleet.run("dataset", "cat", f"{self.dataset}@{tag}:built")
                if read.ok and read.output != body:
                    raise ViolationError("a read returned other bytes", f"{tag} has {read.output!r}, not {body!r}")
            return read
        finally:
            for tag in tags:
                world.fleet.run("dataset", "untag", self.dataset, tag)


@dataclass
class GoBackPastRot(GoBack):
    """Goes back, although a kept file has rotted in one copy or `everywhere`."""

    everywhere: bool = False
    first_seed = FIRST_SEED

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.chance(0.5))

    def run(self, world: World) -> Result:
        point, intact = self.last_point(world)
        _require_agents(world)
        places = {path: [it for it in world.files if world.files[it] == body] for path, body in point.files.items()}
        only_kept = [path for path, found in sorted(places.items()) if found and all(KEPT in it for it in found)]
        require(only_kept)
        kept = places[only_kept[0]]
        rotten = kept if self.everywhere else [it for it in kept if inside(it, intact[0].root)]
        is_sound = not world.touched and not world.model.followers and not any(map(world.is_shared, point.places))
        for path in rotten:
            world.write(path, b"?" * len(world.files[path]))
        wanted = {path: body for path, body in point.files.items() if path != only_kept[0] or rotten != kept}
        result = self.go_back(world, point, intact[0], wanted, "--allow-left-out", patient=is_sound)
        if is_sound and not result.ok:
            raise ViolationError("going back stopped at a rotten file", result.message)
        return result


@dataclass
class RotInBucket(ToMirror):
    """An object of a copy rots on the store's disk, so that the store cuts off its reads."""

    first_seed = FIRST_SEED
    weight = 0.1
    wakes_followers = True

    def run(self, world: World) -> Result:
        dataset = self.subject(world)
        require(world.listing(dataset) and self.is_plain(world) and not self.root(world).is_folder)
        target, arguments, _ = self.aim(world)
        size = SEPARATE_SIZE + world.serial()
        world.write(f"{world.source(dataset)}/f{size}", contents(size))
        world.consent.current = True
        if not (result := world.operation("sync", self.dataset, *arguments)).ok:
            return result
        store, _, key = f"{world.place(target)}/f{size}".partition("/")
        bucket = world.stores.buckets[store]
        (part,) = (bucket.minio.data / bucket.name / key).glob("*/part.1")
        part.write_bytes(part.read_bytes()[:-1] + b"?")
        options = [f"--storage={self.storage}", "--repair", f"--timeout={2 * PATIENCE - 10}s"]
        result = world.fleet.run("verify", self.dataset, *options)
        if part.exists():
            raise ViolationError("a rotten object was not repaired", result.message)
        return result


@dataclass
class RemoveCopy(OnCopy):
    """Removes a copy without allowing any loss."""

    first_seed = FIRST_SEED
    weight = 0.5

    def run(self, world: World) -> Result:
        self.holder(world)
        self._readable = oracle.readable_versions(world, self.dataset)
        world.consent = Consent(storage=self.storage)
        result = world.command("dataset", "remove-copy", self.dataset, f"--from={self.storage}")
        if not result.ok:
            world.consent = Consent()
        return result

    def check(self, world: World) -> None:
        left = set(world.files.values())
        for version in self._readable:
            if not set(version.files.values()) <= left:
                raise ViolationError("the last copy of a version was removed", f"{self.dataset}@{version.number}")
