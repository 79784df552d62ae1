"""Scans, tags and backups."""

import json
from dataclasses import dataclass

from .. import oracle
from ..catalog import read_version
from ..fleet import Result
from ..plan import Plan
from ..world import Consent, ViolationError, World
from .base import DONE, NotApplicableError, OnDataset, Step, require


@dataclass
class Rescan(OnDataset):
    def run(self, world: World) -> Result:
        dataset = self.subject(world)
        result = world.command("dataset", "rescan", self.dataset, harmless=True)
        dataset.is_rescan_pending = "the scan continues" in result.message
        if result.ok:
            # This is how a user accepts an empty source.
            dataset.current = world.listing(dataset)
        return result

    def check(self, world: World) -> None:
        oracle.check_listed(world, self.dataset, "a rescan", world.listing(self.subject(world)))


@dataclass
class Tag(OnDataset):
    tag: str
    weight = 2

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.new_tag())

    def run(self, world: World) -> Result:
        dataset = self.subject(world)
        result = world.command("dataset", "tag", self.dataset, self.tag, harmless=True)
        # A tag that only the hub knows is lost with it, and the command says so.
        if result.ok and "not yet recorded" not in result.message:
            dataset.tags[self.tag] = read_version(world.fleet, self.dataset, self.tag)
        return result


@dataclass
class _OnTag(OnDataset):
    tag: str

    @classmethod
    def draw(cls, plan: Plan) -> Step:
        return cls(plan.dataset, plan.tag)


@dataclass
class Untag(_OnTag):
    weight = 0.5

    def run(self, world: World) -> Result:
        require(self.subject(world).tags.pop(self.tag, None))
        world.consent = Consent(self.dataset, tags={self.tag})
        return world.command("dataset", "untag", self.dataset, self.tag, harmless=True, waits=False)


@dataclass
class Read(_OnTag):
    """Reads a tagged version through Fluvial."""

    def run(self, world: World) -> Result:
        files = self.subject(world).tags.get(self.tag, {})
        is_kept = any((it.holder.dataset, it.version) == (self.dataset, self.tag) for it in oracle.promises(world))
        require(files and is_kept and all(agent.is_running for agent in world.fleet.agents.values()))
        for path, body in files.items():
            file = f"{self.dataset}@{self.tag}:{path}"
            result = world.command("dataset", "cat", file, harmless=not self.subject(world).was_cut_over, waits=False)
            if not result.ok:
                return result
            if result.output != body:
                raise ViolationError("a read returned other bytes", f"{file} is {result.output!r}, not {body!r}")
        return DONE


@dataclass
class Backup(OnDataset):
    def run(self, world: World) -> Result:
        harmless = self.is_plain(world)
        require(world.model.repository)
        world.consent = Consent(repository=True)
        return world.operation("backup", self.dataset, "--repository=safe", harmless=harmless)


@dataclass
class KeepMoreBackups(Step):
    weight = 0.3

    def run(self, world: World) -> Result:
        if not (repository := world.model.repository):
            raise NotApplicableError
        found = world.fleet.get("backuprepository", "safe")
        found["spec"]["retention"] = {"keepLast": 100}
        manifest = {key: found[key] for key in ("apiVersion", "kind", "spec")} | {"metadata": {"name": "safe"}}
        file = world.stores.directory / "repository.json"
        file.write_text(json.dumps(manifest))
        result = world.command("apply", "-f", str(file), harmless=True, waits=False)
        if result.ok:
            repository.keep = world.keep_backups = 100
        return result


@dataclass
class Prune(Step):
    weight = 0.3

    def run(self, world: World) -> Result:
        if not (repository := world.model.repository):
            raise NotApplicableError
        # After a restore, this accepts the retention that the hub knows.
        world.consent, world.keep_backups = Consent(repository=True), repository.keep
        return world.command("repository", "prune", "safe", harmless=True)
