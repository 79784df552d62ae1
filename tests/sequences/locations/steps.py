"""The steps, and the run of one sequence. Any step may be left out, so each checks that it applies."""

import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from ..run import Record, Run
from ..s3 import Minio
from ..steps.base import NotApplicableError, require
from ..stores import contents, overlap
from .machine import Machine
from .model import Command, Printable, below
from .session import Session, error_of


class Step(Printable, ABC):
    @abstractmethod
    def run(self, session: Session) -> str | None:
        """Takes the step, and returns the error if a command was refused."""


@dataclass(frozen=True)
class Edit(Step):
    """The user writes and removes files, whose names are separated by spaces."""

    place: str
    write: str = ""
    remove: str = ""

    def run(self, session: Session) -> None:
        follower = session.model.follower
        require(not (follower and overlap(follower.target, self.place)))
        for name in self.write.split():
            session.edits += 1
            session.machine.write(f"{self.place}/{name}", contents(10 + session.edits))
        for name in below(session.files, self.place).keys() & self.remove.split():
            session.machine.remove(f"{self.place}/{name}")
        session.observe(edited=self.place)


@dataclass(frozen=True)
class Lose(Step):
    place: str

    def run(self, session: Session) -> None:
        follower = session.model.follower
        require(below(session.files, self.place) and not (follower and follower.touches(self.place)))
        session.machine.remove(self.place)
        session.observe(edited=self.place)


@dataclass(frozen=True)
class Sync(Command, Step):
    # Whether a dry run comes first, whose plan must come true.
    plans: bool = False
    # The flag that is added if a refusal offers several.
    prefers: str = "--take-over"

    def run(self, session: Session) -> str:
        session.require_no_race(self)
        return session.sync(self, self.plans, self.prefers)


@dataclass(frozen=True)
class DryRun(Command, Step):
    def run(self, session: Session) -> str | None:
        result = session.plan(self)
        return error_of(result) if result.returncode else None


@dataclass(frozen=True)
class Together(Command, Step):
    """Two runs at once: of the same command, or to two targets."""

    other_target: str = ""

    def run(self, session: Session) -> str | None:
        other = replace(self, target=self.other_target or self.target)
        require(other == self or not (self.touches(other.target) or overlap(*self.pair)))
        for command in (self, other):
            session.require_no_race(command)
        return next((error_of(result) for result, refusal in session.attempt(self, other) if refusal), None)


@dataclass(frozen=True)
class Down(Step):
    def run(self, session: Session) -> None:
        require(session.machine.fleet())
        session.succeed("down")
        session.observe()


@dataclass(frozen=True)
class Kill(Step):
    def run(self, session: Session) -> None:
        require(session.machine.fleet())
        session.machine.kill_fleet()


@dataclass(frozen=True)
class NewHome(Step):
    """The fleet is lost with its records, as on a new machine or in the next run of a CI job."""

    def run(self, session: Session) -> None:
        session.machine.kill_fleet()
        session.machine.make_home()
        session.model.follower = None
        for copy in session.model.copies.values():
            copy.is_of_earlier_home = True


KINDS = {kind.__name__: kind for kind in Step.__subclasses__()}


@dataclass(frozen=True)
class Runner:
    program: Path
    servers: Sequence[Minio]

    def run(self, steps: Sequence[Step]) -> Run:
        run = Run(Path(tempfile.mkdtemp(prefix="sequence-")).resolve())
        session = Session(Machine(self.program, run.directory, self.servers))
        try:
            with run.noting_failure():
                run.take(steps, lambda step: _take(session, step))
        finally:
            session.machine.close()
        return run


def _take(session: Session, step: Step) -> Record:
    started = time.monotonic()
    try:
        error = step.run(session) or ""
    except NotApplicableError:
        return Record(step, "skipped")
    message = error.replace(str(session.machine.directory), "")
    return Record(step, "refused" if error else "done", message, time.monotonic() - started)
