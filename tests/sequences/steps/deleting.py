"""Steps that delete objects, with or without their copies."""

from dataclasses import dataclass

from ..fleet import Result, has_option
from ..plan import Plan
from ..world import Consent, World
from .base import OnDataset, Step, orphan, require


def _copies_flag(remove_copies: bool) -> str:
    return "--remove-copies" if remove_copies else "--keep-copies"


@dataclass
class DeleteDataset(OnDataset):
    remove_copies: bool = False
    wakes_followers = True

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        step = cls(plan.dataset, plan.chance(0.7))
        plan.delete_dataset()
        return step

    def run(self, world: World) -> Result:
        dataset, harmless = self.subject(world), self.is_plain(world)
        if self.remove_copies:
            world.consent = Consent(self.dataset, current=True, tags=set(dataset.tags))
        world.forgotten = [it for it in world.forgotten if it.holder.dataset != self.dataset]
        flag = _copies_flag(self.remove_copies)
        result = world.command("delete", "dataset", self.dataset, flag, "--wait", harmless=harmless)
        if result.ok and dataset.cutover:
            orphan(world, "the source of a deleted dataset", dataset.cutover)
        return result


@dataclass
class DeleteStorage(Step):
    storage: str
    remove_copies: bool = False

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        step = cls(plan.storage, plan.chance(0.8))
        plan.delete_storage()
        return step

    def run(self, world: World) -> Result:
        require(self.storage in world.model.storages)
        users = {it.dataset for it, _ in world.copies(storage=self.storage)}
        datasets = [world.model.datasets[name] for name in users]
        harmless = not world.model.followers and not any(it.tags or it.was_cut_over for it in datasets)
        # By the manual, a Storage in which a rule keeps a copy must be drained first.
        harmless &= not users & world.model.rules
        if self.remove_copies:
            world.consent = Consent(storage=self.storage)
        flags = [_copies_flag(self.remove_copies)]
        if self.remove_copies and has_option(world.fleet.program, "delete", "--allow-loss"):
            flags.append("--allow-loss")
        result = world.command("delete", "storage", self.storage, *flags, "--wait", harmless=harmless)
        if users and not self.remove_copies:
            # What stays is in the way of later copies.
            world.is_calm = False
        if result.ok and not self.remove_copies:
            world.forgotten = [it for it in world.forgotten if it.holder.storage != self.storage]
        return result
