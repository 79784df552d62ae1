"""What users and accidents do to files."""

import os
from dataclasses import dataclass

from ..catalog import is_test_file
from ..fleet import Result
from ..plan import Plan
from ..stores import KEPT, Location, overlap
from ..world import World
from .base import DONE, NotApplicableError, OnCopy, OnDataset, Step, require


@dataclass
class Change(OnDataset):
    """Replaces a file of the source, and may also `add`, `remove` or `rename` one."""

    also: str = ""
    weight = 4
    wakes_followers = True

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.random.choice(["", "add", "add", "remove", "rename"]))

    def run(self, world: World) -> Result:
        dataset = self.subject(world)
        source, listing, serial = world.source(dataset), world.listing(dataset), world.serial()
        names = sorted(name for name in listing if is_test_file(name))
        require(names)
        world.write(f"{source}/{names[0]}")
        dataset.changed_mirror = dataset.cutover or dataset.changed_mirror
        if self.also in ("add", "rename"):
            new = f"{source}/d{serial}/f{serial}"
            world.write(new, listing[names[-1]] if self.also == "rename" else None)
            if dataset.cutover:
                dataset.written[new] = world.files[new]
        if self.also in ("remove", "rename") and len(names) > 2:
            world.remove(f"{source}/{names[-1]}")
        return DONE


@dataclass
class LoseSource(OnDataset):
    """Removes the source. An unmounted volume leaves its directory."""

    unmounted: bool = False
    wakes_followers = True

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.chance(0.5))

    def run(self, world: World) -> Result:
        dataset = self.subject(world)
        place = world.place(dataset.origin)
        require("/" in place)
        world.is_calm = False
        world.remove(place)
        if self.unmounted and (folder := world.stores.folder(place)):
            folder.mkdir(parents=True, exist_ok=True)
        return DONE


@dataclass
class LoseCopy(OnCopy):
    """Removes one `file` of a copy, the `copy`, or the copy and `all` that its Storage has set aside."""

    what: str = "all"
    wakes_followers = True

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.storage, plan.random.choice(["file", "copy", "all", "all"]))

    def run(self, world: World) -> Result:
        holder = self.holder(world)
        require("/" in holder.place)
        world.is_calm = False
        world.remove(f"{holder.place}/f2" if self.what == "file" else holder.place)
        if self.what == "all":
            world.remove(f"{holder.root}/{KEPT}")
            # Nothing there says any longer whose the other copies are.
            world.orphans = [it for it in world.orphans if it.holder.root != holder.root or not it.is_of_other_fleet]
        return DONE


@dataclass
class LinkSourceToCopy(OnCopy):
    """The folder has moved to the new disk, and a link stands in its old place."""

    weight = 0.5
    wakes_followers = True

    def run(self, world: World) -> Result:
        source, target = world.place(self.subject(world).origin), self.holder(world).place
        old, new = world.stores.folder(source), world.stores.folder(target)
        if not (old and new and old.is_dir() and new.is_dir()) or overlap(source, target):
            raise NotApplicableError
        require(source.split("/")[0] == target.split("/")[0])
        world.is_calm = False
        world.remove(source)
        old.symlink_to(os.path.relpath(new, old.parent))
        return DONE


@dataclass
class FillOtherMachine(OnDataset):
    """The other machine gets files of its own at the path of the dataset's folder."""

    weight = 0.3

    def run(self, world: World) -> Result:
        origin = self.subject(world).origin
        require(world.stores.has_remote and origin.is_folder)
        world.fill(world.place(Location(origin.name, "b" if origin.cluster == "a" else "a")))
        return DONE
