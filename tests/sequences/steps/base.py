"""What all steps have in common.

Steps are drawn before the run and any of them may be left out when a sequence is shortened, so each checks that it
applies. The oracle runs after every step; `check` adds what the success of this step claims.
"""

from abc import ABC, abstractmethod
from dataclasses import dataclass, fields
from typing import ClassVar

from ..fleet import Result
from ..model import Dataset, Holder, Orphan
from ..plan import Plan
from ..stores import Location, below, inside
from ..world import Consent, World

KINDS: dict[str, type[Step]] = {}
DONE = Result(True, b"", "")


class NotApplicableError(Exception):
    """The step needs something that does not exist."""


def require(condition: object) -> None:
    if not condition:
        raise NotApplicableError


@dataclass
class Step(ABC):
    # How often it is drawn outside the stories.
    weight: ClassVar[float] = 1
    # Lower seeds never draw it, so adding it has not changed their sequences.
    first_seed: ClassVar[int] = 0
    # Whether followers may have work afterwards.
    wakes_followers: ClassVar[bool] = False

    def __init_subclass__(cls) -> None:
        if "run" in vars(cls):
            KINDS[cls.__name__] = cls

    def __str__(self) -> str:
        given = [it.name for it in fields(self) if getattr(self, it.name) != it.default]
        return f"{type(self).__name__}({', '.join(f'{name}={getattr(self, name)!r}' for name in given)})"

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls()

    @abstractmethod
    def run(self, world: World) -> Result:
        """Takes the step, or raises `NotApplicableError`."""

    def check(self, world: World) -> None:  # noqa: B027 - most steps claim nothing
        """Called if `run` succeeded, when the world has been observed again."""


@dataclass
class OnDataset(Step):
    dataset: str

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset)

    def subject(self, world: World) -> Dataset:
        require(self.dataset in world.model.datasets)
        return world.model.datasets[self.dataset]

    def is_plain(self, world: World) -> bool:
        """Whether nothing about the dataset itself is a reason to refuse a command."""
        return not self.subject(world).was_cut_over and not world.is_followed(self.dataset)


@dataclass
class OnCopy(OnDataset):
    storage: str

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.storage)

    def root(self, world: World) -> Location:
        require(self.storage in world.model.storages)
        return world.model.storages[self.storage]

    def holder(self, world: World) -> Holder:
        holders = [holder for _, holder in world.copies(self.dataset, self.storage)]
        require(holders)
        return holders[-1]


@dataclass
class ToMirror(OnCopy):
    path: str = ""

    def aim(self, world: World) -> tuple[Location, list[str], bool]:
        """The mirror, the arguments that name it, and whether a pass to it is harmless."""
        dataset, root = self.subject(world), self.root(world)
        target = world.target(self.dataset, self.storage, self.path)
        world.use(world.place(target), ("mirror", dataset.serial, root, target))
        world.consent = Consent(self.dataset)
        mirrored = below(world.files, world.place(target))
        removes_few = 2 * len(mirrored.keys() - dataset.current.keys()) < max(len(mirrored), 1)
        is_clear = bool(self.path) or len(world.mirrors(self.dataset, self.storage)) < 2
        arguments = [f"--to={self.storage}", *([f"--path={self.path}"] if self.path else [])]
        return target, arguments, self.is_plain(world) and removes_few and is_clear


def orphan(world: World, what: str, holder: Holder, is_of_other_fleet: bool = False) -> None:
    """Notes that the files of a copy are still in use, although the hub will not know it."""
    files = {path: body for path, body in world.files.items() if inside(path, holder.place)}
    world.orphans.append(Orphan(what, holder, files, is_of_other_fleet))
