"""Runs commands, compares the stores with the model after each, and follows the advice of refusals."""

import json
import re
import shlex
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from ..processes import within
from ..steps.base import require
from ..stores import inside, is_internal, overlap
from ..world import ViolationError
from .machine import Machine, Result
from .model import Command, Files, Model, Refusal

FOLLOWER_SECONDS = 90
# One for each remedy: a follower, another source, an empty source and the limit on deletions.
MAX_REMEDIES = 4
REGISTERED = "select name from datasets union all select name from storages order by name"


def error_of(result: Result) -> str:
    return " ".join(("\n" + result.stderr).rpartition("\nerror: ")[2].split())


class Session:
    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.model = Model()
        # The stores as they were last read.
        self.files: Files = {}
        self.edits = 0

    def observe(self, done: Sequence[Command] = (), edited: str = "") -> None:
        """Checks that the commands in `done` and a running follower did their work, and that nothing else changed."""
        before = self.files
        follower = self.model.follower
        writers = list(done)
        if follower and self.machine.fleet() and all(command.pair != follower.pair for command in done):
            writers.append(follower)
            within(FOLLOWER_SECONDS, lambda: not any(self.model.faults(follower, before, self.machine.read())))
        self.files = self.machine.read()
        places = [edited, *(command.target for command in writers)]
        for path in sorted({path for path, _ in before.items() ^ self.files.items()}):
            if not is_internal(path) and not any(inside(path, place) for place in places):
                raise ViolationError("only the target of a successful sync changes", path)
        for command in writers:
            if faults := list(self.model.faults(command, before, self.files)):
                rule = "the target is what the command says" if command in done else "a follower goes on as it began"
                raise ViolationError(rule, f"{command}: {'; '.join(faults)}")
            self.model.record(command, self.files)
        for path, file in self.files.items():
            if not inside(path, "disk") and bytes(self.machine.directory) in file.body:
                raise ViolationError("no local path is published", path)

    def require_no_race(self, command: Command) -> None:
        """Skips a command whose result would depend on whether it or the follower comes first."""
        if follower := self.model.follower:
            require(not command.follow or command == follower)
            # A follower may still empty its copy, although the model does not wait for that.
            is_behind = any(self.model.faults(replace(follower, follow=False), self.files, self.files))
            require(not (is_behind and (command.touches(follower.target) or follower.touches(command.target))))
            if command.pair != follower.pair and overlap(command.target, follower.target):
                require(command.pair not in self.model.copies and not (command.no_delete and follower.no_delete))

    def _refusal(self, command: Command, result: Result) -> Refusal:
        for refusal in self.model.refusals(command, self.files):
            if result.returncode == 1 and re.search(refusal.says, error_of(result)):
                return refusal
        raise ViolationError("a refusal has a cause", f"{command}: {error_of(result)}")

    def attempt(self, *commands: Command) -> list[tuple[Result, Refusal | None]]:
        """Runs commands at the same time."""
        with ThreadPoolExecutor() as pool:
            results = list(pool.map(self.machine.sync, commands))
        outcomes: list[tuple[Result, Refusal | None]] = []
        done = []
        for command, result in zip(commands, results, strict=True):
            if result.returncode:
                outcomes.append((result, self._refusal(command, result)))
                continue
            if missing := [one.says for one in self.model.refusals(command, self.files) if one.is_required]:
                raise ViolationError("a mistake is refused", f"{command} should have failed with {missing}")
            outcomes.append((result, None))
            if command not in done:
                done.append(command)
        self.observe(done)
        self.model.follower = next((command for command in done if command.follow), self.model.follower)
        return outcomes

    def plan(self, command: Command) -> Result:
        """Makes a dry run."""
        fleet = self.machine.fleet()
        before = self.machine.read()
        registered = fleet and self.succeed("query", REGISTERED).stdout
        result = self.machine.sync(replace(command, follow=False), "--dry-run")
        if result.returncode:
            self._refusal(command, result)
        if self.machine.fleet() != fleet or (fleet and self.succeed("query", REGISTERED).stdout != registered):
            raise ViolationError("a dry run leaves the fleet as it was", str(command))
        self.observe()
        # A running fleet may write its own files at any time.
        if not fleet and (changed := {path for path, _ in before.items() ^ self.files.items()}):
            raise ViolationError("a dry run writes nothing", str(sorted(changed)))
        return result

    def sync(self, command: Command, plans: bool, prefers: str) -> str:
        """Runs a command, and then whatever its refusals advise. Returns the first refusal."""
        first = ""
        for _ in range(MAX_REMEDIES + 1):
            plan = self.plan(command) if plans else None
            [(result, refusal)] = self.attempt(command)
            if plan and not command.follow:
                _compare(plan, result)
            if not refusal:
                return first
            first = first or error_of(result)
            if not refusal.has_remedy:
                return first
            command = self._take_advice(command, error_of(result), prefers)
        raise ViolationError("advice works", f"{command} is still refused: {error_of(result)}")

    def _take_advice(self, command: Command, error: str, prefers: str) -> Command:
        """Runs the commands that an error names, and adds a flag that it names."""
        for line in re.findall(r"`fluvial ([^`]*)`", error):
            self.succeed(*shlex.split(line))
        if "`fluvial op cancel " in error:
            self.model.follower = None
            return command
        limit = re.search(r"--max-delete (\d+)", error)
        remedies = {
            "--allow-empty": replace(command, allow_empty=True),
            "--max-delete": replace(command, max_delete=int(limit[1])) if limit else command,
            "--take-over": replace(command, take_over=True),
            "--no-delete": replace(command, no_delete=True),
        }
        for flag in (prefers, *remedies):
            if flag in error and remedies[flag] != command:
                return remedies[flag]
        raise ViolationError("advice works", f"{command} already does what this says: {error}")

    def succeed(self, *words: str) -> Result:
        result = self.machine.run(*words)
        if result.returncode:
            raise ViolationError("an ordinary command succeeds", f"{shlex.join(words)}: {error_of(result)}")
        return result


def _compare(plan: Result, real: Result) -> None:
    def outcome(result: Result) -> object:
        if result.returncode or "would stop" in json.loads(result.stdout)["message"]:
            return "refused"
        changes = json.loads(result.stdout).get("changes") or {}
        return {name: changes.get(name, 0) + changes.get("renamed", 0) for name in ("added", "removed")}

    if outcome(plan) != outcome(real):
        raise ViolationError("a dry run equals the real run", f"planned {outcome(plan)}, but got {outcome(real)}")
