"""Steps that create datasets, Storages, repositories and clusters."""

from dataclasses import dataclass

from ..fleet import PASSWORD, Result
from ..model import Dataset, Repository
from ..plan import Plan
from ..stores import Location, below, overlap
from ..world import World
from .base import DONE, OnDataset, Step, require


@dataclass
class CreateDataset(OnDataset):
    at: str
    weight = 0
    wakes_followers = True

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.new_source())

    def run(self, world: World) -> Result:
        require(self.dataset not in world.model.datasets)
        serial, origin = world.serial(), Location(self.at)
        world.use(world.place(origin), serial)
        if not below(world.files, world.place(origin)):
            world.fill(world.place(origin))
        source = [f"--mount={world.stores.uri(self.at)}", *world.stores.options(self.at)]
        result = world.command("dataset", "create", self.dataset, *source, "--wait", harmless=True)
        if not result.ok:
            world.fleet.must("delete", "dataset", self.dataset, "--ignore-not-found", "--wait")
            return result
        if world.stores.has_remote:
            # A folder is that of the machine which listed it first.
            listed = world.fleet.query(f"select cluster from sources where dataset = '{self.dataset}'")
            origin = Location(self.at, listed[0]["cluster"] or "a")
        world.model.datasets[self.dataset] = Dataset(serial, origin)
        return result


@dataclass
class CreateStorage(Step):
    storage: str
    at: str
    cluster: str = "a"
    weight = 0

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.storage, plan.new_storage(), plan.random.choice(plan.clusters))

    def run(self, world: World) -> Result:
        require(self.storage not in world.model.storages and self.cluster in world.fleet.agents)
        root = Location(self.at, self.cluster)
        place = world.place(root)
        if world.is_used(place) or any(overlap(place, world.place(it)) for it in world.model.storages.values()):
            world.is_calm = False
        where = [f"--cluster={self.cluster}", f"--uri={world.stores.uri(self.at)}", *world.stores.options(self.at)]
        # The check would wait for an agent that is stopped.
        check = [] if world.fleet.agents[self.cluster].is_running else ["--no-check"]
        world.model.storages[self.storage] = root
        return world.command("storage", "create", self.storage, *where, *check, harmless=True, waits=False)


@dataclass
class CreateRepository(Step):
    at: str
    weight = 0

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.new_repository())

    def run(self, world: World) -> Result:
        require(not world.model.repository)
        location = Location(self.at)
        world.use(world.place(location), "repository")
        where = ["--cluster=a", f"--uri={world.stores.uri(self.at)}", *world.stores.options(self.at)]
        result = world.command("repository", "create", "safe", *where, PASSWORD, "--keep-last=1", harmless=True)
        if result.ok:
            world.model.repository, world.keep_backups = Repository(location, 1), 1
        else:
            world.fleet.must("delete", "backuprepository", "safe", "--ignore-not-found", "--wait")
        return result


@dataclass
class AddAgent(Step):
    """Joins cluster b. On another machine it has folders of its own at the same paths."""

    other_machine: bool = False
    weight = 0.3

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        plan.clusters = ["a", "b"]
        return cls(plan.chance(0.75))

    def run(self, world: World) -> Result:
        require("b" not in world.fleet.agents and (world.stores.can_mount or not self.other_machine))
        require(not world.snapshot)
        world.stores.has_remote = self.other_machine
        world.is_calm &= not self.other_machine
        world.fleet.join("b")
        return DONE
