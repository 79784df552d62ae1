"""Turns a seed into a sequence.

Uniform choices would rarely meet the five or six steps that a loss needs. So a sequence is a few stories, which fix
only the kinds of their steps. Places, names and options are random, and so are the steps that come between.
"""

import ast
from collections.abc import Callable, Mapping

from .plan import Plan
from .steps import KINDS, Step, mishaps
from .steps.copying import Cutover, Follow, Migrate, Sync, Undo, Verify
from .steps.creating import AddAgent, CreateDataset, CreateRepository, CreateStorage
from .steps.deleting import DeleteDataset, DeleteStorage
from .steps.files import Change, FillOtherMachine, LinkSourceToCopy, LoseCopy, LoseSource
from .steps.machines import Kill, RestoreHub, SaveHub, StartAgent, StartOtherFleet, StopAgent
from .steps.mishaps import (
    AdoptAfterKeep,
    GoBackPastRot,
    MakeAgain,
    ReadAtTimes,
    RemoveCopy,
    Return,
    Revert,
    RotInBucket,
)
from .steps.protecting import AdoptInNewFleet, Drain, FailOver, Protect, Unprotect
from .steps.surviving import Damage, GoBack, KeepProtected, LoseSourceInPass, Outage, Rot
from .steps.versions import Backup, KeepMoreBackups, Read, Rescan, Tag, Untag

Move = type[Step] | Callable[[Plan], None]
dataset, storage, collide, buckets = Plan.other_dataset, Plan.other_storage, Plan.collide, Plan.prefer_buckets

STORIES: list[list[Move]] = [
    # Places that overlap
    [Sync, dataset, Change, collide, Sync, DeleteDataset],
    [Sync, dataset, collide, CreateDataset, dataset, Change, Sync, DeleteDataset],
    [Sync, dataset, collide, CreateDataset, dataset, DeleteStorage],
    [Sync, LinkSourceToCopy, DeleteStorage, DeleteDataset],
    [Backup, collide, Sync, Backup, DeleteStorage],
    [Sync, storage, collide, Sync, Tag, Change, Sync, DeleteStorage, Read],
    [Sync, dataset, Change, storage, collide, CreateStorage, collide, Sync, DeleteDataset],
    # Losses
    [Sync, storage, Migrate, LoseSource, LoseCopy, storage, DeleteStorage],
    [Sync, storage, Sync, Tag, Change, Sync, storage, Sync, LoseCopy, storage, DeleteStorage],
    [Sync, storage, Sync, Change, LoseSource, Sync, DeleteStorage],
    [Sync, LoseSource, Sync, Migrate, DeleteStorage],
    [Migrate, Tag, Change, Migrate, storage, Migrate, Read, LoseCopy, Verify],
    [Follow, Tag, Change, Kill, Change, Read, Untag, Verify],
    # Cutovers
    [Cutover, Change, LoseSource, Undo, DeleteDataset],
    [Cutover, Change, Rescan, Undo, Cutover, storage, Sync],
    [Follow, Cutover, Change, DeleteDataset, Sync],
    # Hubs and machines
    [Follow, SaveHub, Cutover, Change, RestoreHub, Sync],
    [Sync, SaveHub, Cutover, Change, RestoreHub, DeleteStorage, DeleteDataset],
    [Sync, SaveHub, Change, Sync, Tag, Change, RestoreHub, Sync, Sync],
    [Migrate, SaveHub, Tag, Change, RestoreHub, Migrate],
    [Backup, SaveHub, KeepMoreBackups, Change, Backup, RestoreHub, Backup],
    [Sync, Change, StartOtherFleet, Sync, DeleteDataset],
    [Rescan, AddAgent, storage, Sync, FillOtherMachine, Sync, StopAgent, Rescan, Sync, StartAgent],
    # Rules and drains
    [Sync, Tag, Change, storage, CreateStorage, Protect, Change, Protect, Read],
    [Sync, storage, CreateStorage, Protect, Tag, Change, LoseCopy, Protect, Verify],
    [Sync, dataset, collide, CreateDataset, Protect, Change, Protect, DeleteDataset],
    [Sync, Tag, Change, Sync, storage, CreateStorage, storage, Drain, DeleteStorage, Read],
    [Migrate, Tag, Change, storage, Sync, LoseSource, LoseCopy, storage, Drain, Read],
    [Sync, Protect, SaveHub, Cutover, Change, RestoreHub, Protect],
    # Lost sources and lost hubs
    [Sync, Tag, Change, storage, Sync, FailOver, Change, storage, Sync, Read, Undo],
    [Sync, storage, CreateStorage, Protect, Change, LoseCopy, FailOver, Change, Protect],
    [Sync, Tag, Change, Sync, storage, Migrate, AdoptInNewFleet, Read, Change, Sync, Verify],
    [Sync, Tag, Cutover, Change, storage, Sync, AdoptInNewFleet, Change, Sync, storage, DeleteStorage],
    [Sync, Tag, Change, Sync, LoseSource, AdoptInNewFleet, FailOver, Read],
    # Damage, and the way back
    [Sync, storage, CreateStorage, KeepProtected, Change, KeepProtected, Damage, GoBack, Change],
    [Sync, storage, CreateStorage, KeepProtected, Outage, Damage, GoBack, KeepProtected],
    [Sync, KeepProtected, Tag, Change, KeepProtected, LoseSourceInPass, Read, GoBack],
    [Sync, KeepProtected, Rot, Damage, storage, CreateStorage, storage, Drain, GoBack],
    [Follow, storage, CreateStorage, KeepProtected, Damage, Cutover, Undo, Outage],
    # Second mishaps
    [Sync, KeepProtected, Change, KeepProtected, Damage, AdoptAfterKeep, ReadAtTimes, FailOver],
    [Sync, KeepProtected, Change, KeepProtected, Revert, Tag, AdoptInNewFleet, Read, FailOver],
    [Sync, KeepProtected, Return, Change, KeepProtected, AdoptInNewFleet, ReadAtTimes],
    [Sync, KeepProtected, Return, Damage, Unprotect, RemoveCopy, LoseSource, GoBack, ReadAtTimes],
    [Sync, storage, CreateStorage, KeepProtected, Change, KeepProtected, Damage, GoBackPastRot, KeepProtected],
    [buckets, Sync, MakeAgain, Tag, Change, MakeAgain, KeepProtected, AdoptInNewFleet, Read],
    [buckets, Sync, Tag, Change, RotInBucket, Read, RemoveCopy],
]
LENGTH = 20
NOISE = 0.2
NEW_STORY_WEIGHT = 5


def generate(seed: int) -> list[Step]:
    plan, sequence = Plan(seed), list[Step]()
    kinds = [KINDS[name] for name in sorted(KINDS) if KINDS[name].first_seed <= seed]
    stories = [story for story in STORIES if all(it in kinds for it in story if isinstance(it, type))]
    # The newest steps have been tried least, so their stories are told more often.
    newest = [story for story in stories if any(getattr(it, "first_seed", 0) == mishaps.FIRST_SEED for it in story)]
    stories += NEW_STORY_WEIGHT * newest

    def add(kind: type[Step]) -> None:
        """Adds a step, after those that create what it needs."""
        needs = kind.__dataclass_fields__
        if kind is CreateDataset and plan.dataset in plan.existing:
            sequence.append(DeleteDataset.draw(plan))
        if "dataset" in needs and kind is not CreateDataset and plan.dataset not in plan.existing:
            sequence.append(CreateDataset.draw(plan))
        if "storage" in needs and kind is not CreateStorage and plan.storage not in plan.existing:
            sequence.append(CreateStorage.draw(plan))
        if kind is Backup and "safe" not in plan.existing:
            sequence.append(CreateRepository.draw(plan))
        sequence.append(kind.draw(plan))

    while len(sequence) < LENGTH:
        for move in plan.random.choice(stories):
            if isinstance(move, type):
                add(move)
            else:
                move(plan)
            while plan.chance(NOISE):
                add(plan.random.choices(kinds, [kind.weight for kind in kinds])[0])
        if plan.chance(0.6):
            plan.random.choice([dataset, storage])(plan)
    return sequence


def parse(text: str, kinds: Mapping[str, type]) -> list[object]:
    """Reads steps as they are printed: one a line, with comments after `#`."""
    sequence = []
    for line in ast.parse("\n".join(line.strip() for line in text.splitlines())).body:
        match line:
            case ast.Expr(ast.Call(ast.Name(name), [], keywords)) if name in kinds:
                sequence.append(kinds[name](**{str(it.arg): ast.literal_eval(it.value) for it in keywords}))
            case _:
                raise ValueError(f"line {line.lineno} is not a step such as Change(dataset='one')")
    return sequence
