"""Draws a sequence from a seed. Each story begins at the pair that was synced last, so that commands meet."""

import random
from collections.abc import Iterator
from dataclasses import asdict, replace

from ..stores import overlap
from .machine import ACCESS
from .model import OPTIONS, UNKNOWN_OPTION, Command, store
from .steps import Down, DryRun, Edit, Kill, Lose, NewHome, Step, Sync, Together

LENGTH = 22
PLACES = [f"{name}/{path}" for name in ("disk", "one", "two") for path in ("a", "b", "c", "c/inner")]
NAMES = ["1.txt", "2.txt", "3.log", ".env", "sub/4.txt", "sub/5.log"]


class Author:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        source = self.random.choice(["disk/a", "disk/a", "one/a"])
        self.last = Command(source, self.place(source))
        self.earlier: list[Command] = []

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def place(self, *apart_from: str) -> str:
        return self.random.choice([one for one in PLACES if not any(overlap(one, other) for other in apart_from)])

    def edit(self, place: str, writes: int = 2, removals: int = 1) -> Edit:
        names = self.random.sample(NAMES, writes + removals)
        return Edit(place, " ".join(names[:writes]), " ".join(names[writes:]))

    def settings(self, source: str, target: str) -> Command:
        return Command(
            source,
            target,
            access=self.random.choice(ACCESS),
            option=self.random.choice(OPTIONS) if store(target) != "disk" and self.chance(0.35) else "",
            exclude=self.random.choice(["*.log", ".env", "sub"]) if self.chance(0.2) else "",
            include="*.txt" if self.chance(0.1) else "",
            no_delete=self.chance(0.15),
        )

    def sync(self, command: Command) -> Sync:
        self.last = command
        self.earlier.append(command)
        prefers = "--no-delete" if self.chance(0.3) else "--take-over"
        return Sync(**asdict(command), plans=self.chance(0.25), prefers=prefers)

    def pair(self, source: str, target: str) -> Sync:
        return self.sync(self.settings(source, target))

    def again(self) -> Iterator[Step]:
        command = self.random.choice(self.earlier)
        yield self.edit(command.source, removals=self.random.choice([1, 1, 4]))
        if self.chance(0.3):
            yield self.edit(command.target)
        yield self.sync(command) if self.chance(0.5) else self.pair(*command.pair)

    def other_server(self) -> Iterator[Step]:
        other = "two" if store(self.last.target) == "one" else "one"
        yield self.edit(self.last.source)
        yield self.sync(replace(self.last, target=f"{other}/{self.last.target.partition('/')[2]}"))

    def reverse(self) -> Iterator[Step]:
        forward = self.last
        yield Lose(forward.source) if self.chance(0.5) else self.edit(forward.target)
        if self.chance(0.3):
            yield NewHome()
        yield self.pair(forward.target, forward.source)
        yield self.edit(forward.source)
        yield self.sync(forward)

    def chain(self) -> Iterator[Step]:
        first = self.last
        source = first.target.removesuffix("/inner")
        yield self.pair(source, self.place(source))
        yield self.edit(first.source)
        yield self.sync(first)

    def second_source(self) -> Iterator[Step]:
        target = self.random.choice([self.last.target, f"{store(self.last.target)}/c/inner"])
        source = self.place(target, self.last.source)
        yield self.edit(source, writes=3)
        yield self.pair(source, target)

    def mistake(self) -> Iterator[Step]:
        sync = Sync(**asdict(self.last))
        yield self.random.choice(
            [
                replace(sync, wrong_key=True),
                replace(sync, wrong_key=True, target=self.place("disk", sync.source)),
                replace(sync, option=UNKNOWN_OPTION),
                replace(sync, target=f"{sync.source}/inner"),
                replace(sync, source=f"{store(sync.source)}/missing"),
            ]
        )
        yield self.edit(sync.source)

    def follow(self) -> Iterator[Step]:
        # The limits of a follower count over hours, which the model does not know.
        yield replace(self.sync(self.last), follow=True, allow_empty=True, max_delete=1000)
        yield from self.random.choice([self.mistake, self.stop, self.other_server])()

    def stop(self) -> Iterator[Step]:
        yield self.random.choice([Down(), Kill(), Down(), NewHome()])
        yield self.edit(self.last.source)
        if self.chance(0.5):
            yield DryRun(**asdict(self.settings(*self.last.pair)))
        yield from self.together() if self.chance(0.5) else [self.sync(self.last)]

    def together(self) -> Iterator[Step]:
        self.last = self.settings(self.last.source, self.place(*self.last.pair))
        self.earlier.append(self.last)
        yield Together(**asdict(self.last), other_target=self.place(*self.last.pair) if self.chance(0.5) else "")


def generate(seed: int) -> list[Step]:
    author = Author(seed)
    stories = [author.again, author.again, author.other_server, author.reverse, author.chain, author.second_source]
    stories += [author.mistake, author.follow, author.stop, author.together]
    steps = [author.edit(author.last.source, writes=5), author.pair(*author.last.pair)]
    while len(steps) < LENGTH:
        steps += author.random.choice(stories)()
    return steps
