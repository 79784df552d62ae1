"""What a command must, may and must not do. Nothing here knows of datasets, Storages or the fleet.

A *place* is a path in one tree of all stores: `disk/a` is a folder, and `one/a` and `two/a` are the same URI on two
servers. Earlier commands count in only two ways: a sync removes only files that it once copied, and it may be refused
if its target is another source's copy.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field, fields
from fnmatch import fnmatch

from ..stores import is_internal, overlap


@dataclass(frozen=True)
class File:
    body: bytes
    # Changes whenever the file is written.
    stamp: str
    # Those of `OPTIONS` with which the object is stored.
    options: frozenset[str] = frozenset()


Files = dict[str, File]
OPTIONS = ("storage_class=REDUCED_REDUNDANCY", "server_side_encryption=AES256")
UNKNOWN_OPTION = "nonsense=1"


def below(files: Files, place: str) -> Files:
    """The users' files in a place, by their paths in it."""
    found = {path.removeprefix(f"{place}/"): file for path, file in files.items() if path.startswith(f"{place}/")}
    return {path: file for path, file in found.items() if not is_internal(path)}


def store(place: str) -> str:
    return place.partition("/")[0]


@dataclass(frozen=True)
class Printable:
    def __str__(self) -> str:
        given = [one.name for one in fields(self) if getattr(self, one.name) != one.default]
        return f"{type(self).__name__}({', '.join(f'{name}={getattr(self, name)!r}' for name in given)})"


@dataclass(frozen=True)
class Command(Printable):
    source: str
    target: str
    # How it names its server and keys: see `Machine.access`.
    access: str = "variables"
    wrong_key: bool = False
    option: str = ""
    exclude: str = ""
    include: str = ""
    no_delete: bool = False
    take_over: bool = False
    allow_empty: bool = False
    max_delete: int | None = None
    follow: bool = False

    @property
    def pair(self) -> tuple[str, str]:
        return self.source, self.target

    @property
    def servers(self) -> list[str]:
        return sorted({store(place) for place in self.pair} - {"disk"})

    def selects(self, path: str) -> bool:
        names = path.split("/")
        return not any(fnmatch(name, self.exclude) for name in names) and fnmatch(names[-1], self.include or "*")

    def selected(self, files: Files) -> Files:
        return {path: file for path, file in below(files, self.source).items() if self.selects(path)}

    def touches(self, place: str) -> bool:
        return any(overlap(place, own) for own in self.pair)


@dataclass
class Copy:
    """What the syncs of one pair have left at the target."""

    # A sync may remove these.
    paths: set[str] = field(default_factory=set)
    # It must remove those of these that have left the source, unless somebody has written them since.
    certain: Files = field(default_factory=dict)
    is_of_earlier_home: bool = False


@dataclass(frozen=True)
class Refusal:
    # A regular expression for the error.
    says: str
    is_required: bool
    # Whether the error must say how the command can succeed.
    has_remedy: bool = False


@dataclass
class Model:
    copies: dict[tuple[str, str], Copy] = field(default_factory=dict)
    follower: Command | None = None

    def _copy(self, command: Command) -> Copy:
        """The files that the command takes for its own."""
        own = self.copies.get(command.pair, Copy())
        taken = [copy.paths for pair, copy in self.copies.items() if command.take_over and pair[1] == command.target]
        return Copy(own.paths.union(*taken), own.certain)

    def _removals(self, command: Command, source: Files, target: Files) -> tuple[set[str], set[str]]:
        """The files that the command must remove, and those that it may."""
        copy = self._copy(command)
        left = {path for path in copy.paths - source.keys() if command.selects(path) and not command.no_delete}
        return {path for path in left & target.keys() if copy.certain.get(path) == target[path]}, left

    def refusals(self, command: Command, files: Files) -> Iterator[Refusal]:
        source = command.selected(files)
        required, allowed = self._removals(command, source, below(files, command.target))
        if command.wrong_key and command.servers:
            yield Refusal("credentials|SignatureDoesNotMatch", True)
        if command.option == UNKNOWN_OPTION or (command.option and store(command.target) == "disk"):
            yield Refusal(command.option.partition("=")[0], True)
        if overlap(*command.pair):
            yield Refusal("overlaps", True)
        if not below(files, command.source):
            yield Refusal("there is no folder|does not exist|not found|NotFound", False)
        if not source and not command.allow_empty:
            yield Refusal("--allow-empty", bool(required), has_remedy=True)
        copy = self._copy(command)
        kept = copy.certain.keys() & source.keys() & below(files, command.target).keys()
        if len(allowed) > (len(kept) if command.max_delete is None else command.max_delete):
            # A file whose contents are still at the source may count as renamed.
            bodies = {file.body for file in source.values()}
            lost = [path for path in required if copy.certain[path].body not in bodies]
            yield Refusal("--max-delete", command.max_delete is None and 2 * len(lost) > len(copy.paths), True)
        yield from self._conflicts(command, files)

    def _conflicts(self, command: Command, files: Files) -> Iterator[Refusal]:
        is_shared = sum(target == command.target for _, target in self.copies) > 1
        is_known = command.pair in self.copies and not self.copies[command.pair].is_of_earlier_home
        for (source, target), copy in self.copies.items():
            if source == command.source or target != command.target or command.take_over:
                continue
            if copy.is_of_earlier_home or not (command.no_delete or is_known):
                is_intact = bool(copy.certain) and copy.certain.items() <= below(files, target).items()
                # On a new machine, the folder that was fetched from a copy may go on with it.
                is_way_back = copy.is_of_earlier_home and (target, command.source) in self.copies
                yield Refusal(
                    "--take-over", is_intact and not (is_shared or is_way_back or command.no_delete), has_remedy=True
                )
        if follower := self.follower:
            is_circle = overlap(follower.source, command.target) and overlap(follower.target, command.source)
            if is_circle or overlap(follower.target, command.target):
                yield Refusal("fluvial op cancel", follower.pair != command.pair, has_remedy=True)

    def faults(self, command: Command, before: Files, after: Files) -> Iterator[str]:
        """What is wrong at the target of a command that has succeeded."""
        source = command.selected(after)
        old = below(before, command.target)
        new = below(after, command.target)
        required, allowed = self._removals(command, source, old)
        options = {command.option} - {""} if store(command.target) != "disk" else set()
        for path in sorted({*source, *old, *new}):
            shown = f"{command.target}/{path}"
            if path in source:
                if path not in new or new[path].body != source[path].body:
                    yield f"{shown} was not copied"
                elif new[path] != old.get(path) and new[path].options != options:
                    yield f"{shown} was written with {sorted(new[path].options)}"
            elif path not in new:
                if path not in allowed:
                    yield f"{shown} was removed"
            elif new[path] != old.get(path):
                yield f"{shown} was written"
            elif path in required and (source or not command.follow):
                yield f"{shown} was not removed"

    def record(self, command: Command, after: Files) -> None:
        """Notes that a command has succeeded."""
        old = self._copy(command)
        source = command.selected(after)
        target = below(after, command.target)
        certain = {path: file for path, file in old.certain.items() if path in target and command.selects(path)}
        certain |= {path: target[path] for path in source}
        self.copies[command.pair] = Copy({*source, *(old.paths & target.keys())}, certain)
        if command.take_over:
            for pair in [pair for pair in self.copies if pair != command.pair and pair[1] == command.target]:
                del self.copies[pair]
