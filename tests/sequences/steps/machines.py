"""What happens to hubs and agents."""

import copy
from dataclasses import dataclass

from .. import oracle
from ..fleet import Fleet, Result
from ..model import Model
from ..plan import Plan
from ..stores import KEPT, inside
from ..world import World
from .base import DONE, NotApplicableError, Step, orphan, require


@dataclass
class Kill(Step):
    process: str
    wakes_followers = True

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.random.choice(["hub", *plan.clusters]))

    def run(self, world: World) -> Result:
        world.restart(self.process)
        return DONE


@dataclass
class StopAgent(Step):
    """The machine of cluster a is down until the hub has given it up, and beyond."""

    weight = 0
    wakes_followers = True

    def run(self, world: World) -> Result:
        require("b" in world.fleet.agents and world.fleet.agents["a"].is_running)
        world.is_calm = False
        world.fleet.agents["a"].kill()
        world.fleet.wait_for_state("a", "Unreachable")
        return DONE


@dataclass
class StartAgent(Step):
    weight = 0
    wakes_followers = True

    def run(self, world: World) -> Result:
        require(not world.fleet.agents["a"].is_running)
        world.fleet.start_agent("a")
        return DONE


@dataclass
class SaveHub(Step):
    def run(self, world: World) -> Result:
        world.snapshot = world.fleet.save(), copy.deepcopy(world.model)
        return DONE


@dataclass
class RestoreHub(Step):
    settle: str = "15m"
    wakes_followers = True

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        plan.is_hub_stale = True
        return cls(plan.random.choice(["15m", "1s"]))

    def run(self, world: World) -> Result:
        if not world.snapshot:
            raise NotApplicableError
        file, model = world.snapshot[0], copy.deepcopy(world.snapshot[1])
        # A dataset that the snapshot lacks counts as deleted.
        known = {it.serial: it for it in model.datasets.values()}
        for promise in oracle.promises(world):
            saved = known.get(world.model.datasets[promise.holder.dataset].serial)
            if saved and promise.version not in saved.tags:
                world.forgotten.append(promise)
        for dataset in world.model.datasets.values():
            saved = known.get(dataset.serial)
            if dataset.cutover and not (saved and saved.cutover == dataset.cutover):
                orphan(world, "a source that the restored hub does not know", dataset.cutover)
        world.is_calm, world.model = False, model
        world.gone_unnoticed |= world.gone
        world.fleet.restore(file, self.settle)
        _wait_for_agents(world)
        return DONE


def _wait_for_agents(world: World) -> None:
    """The catalog's state of a cluster may be the snapshot's, so this waits for an answer from each agent."""
    for cluster in [name for name, agent in world.fleet.agents.items() if agent.is_running]:
        world.fleet.wait_for_state(cluster, "Ready")
        uri = f"--uri=file://{world.stores.directory}/probe"
        world.fleet.run("storage", "create", "probe", f"--cluster={cluster}", uri)
        world.fleet.run("delete", "storage", "probe", "--ignore-not-found", "--wait")


@dataclass
class StartOtherFleet(Step):
    """The fleet stops, and another one works on the same folders and buckets."""

    weight = 0.1

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        plan.start_other_fleet()
        return cls()

    def run(self, world: World) -> Result:
        world.fleet.stop()
        # A mirror that is the whole Storage has no claim there.
        world.orphans, world.forgotten = [], []
        for it, holder in world.copies():
            if it.kind == "mirror" and it.state == "Ready" and holder.place != holder.root:
                claims = f"{holder.root}/{KEPT}"
                if not any(inside(path, claims) for path, _ in world.gone_unnoticed - world.gone):
                    orphan(world, "another fleet's mirror", holder, is_of_other_fleet=True)
        world.is_calm, world.model, world.snapshot = False, Model(), None
        world.stores.has_remote = False
        world.fleet = Fleet(world.fleet.program, world.stores.directory / f"fleet-{world.serial()}", world.stores)
        world.fleet.start()
        return DONE
