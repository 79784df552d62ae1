"""Draws a sequence from a seed: one pair of places, filled at both ends, and a few stories about it."""

from collections.abc import Iterator, Mapping
from random import Random

from .entries import CHANGES, DAMAGE, ENTRIES, FOREIGN, Kind
from .judges import FILTERS
from .mishaps import INTERRUPTIONS, WRITER_SECONDS
from .steps import (
    Begin,
    CatchUp,
    Compare,
    Cutover,
    Follow,
    Protect,
    Refuse,
    Step,
    Sync,
    Upgrade,
    Verify,
    VerifyOldSource,
    Write,
)

PAIRS = {
    ("folder", "folder"): 6,
    ("folder", "minio"): 2,
    ("folder", "plain"): 1,
    ("minio", "folder"): 1,
    ("plain", "folder"): 2,
    ("minio", "minio"): 2,
    ("minio", "plain"): 1,
    ("plain", "minio"): 1,
    ("plain", "plain"): 6,
}
# A sequence tries these once, or it would copy nothing.
REFUSED_FILTERS = ("nothing", "exception-as-in-aws", "exception-as-in-rsync")
DATASET_FILTERS = [name for name, one in FILTERS.items() if not one.is_ambiguous and name != "nothing"]


class Storyteller:
    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        source, target = self.random.choices(list(PAIRS), list(PAIRS.values()))[0]
        is_named = self.chance(0.45)
        self.layout = Begin(
            source,
            target,
            named=is_named,
            dataset_filter=self.random.choice(DATASET_FILTERS) if is_named and self.chance(0.2) else "",
            whole=(is_named or target != "folder") and self.chance(0.35),
            one_server=source == target != "folder" and self.chance(0.5),
            umask=self.random.choice(["022", "077", "027"]),
        )
        # In a tidy sequence, the places can be equal, so that one odd entry decides the verdict.
        self.is_tidy = self.chance(0.35)
        self.filter = self.any_filter() if self.chance(0.3) else ""

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def any_filter(self) -> str:
        return "" if self.layout.named else self.random.choice(list(FILTERS))

    def write(self, kinds: Mapping[str, Kind], most: int) -> Write:
        store = self.layout.target if kinds is FOREIGN or kinds is DAMAGE else self.layout.source
        names = [name for name, kind in kinds.items() if store in kind.stores]
        count = 1 if self.is_tidy else self.random.randint(1, most)
        return Write(" ".join(self.random.sample(names, min(count, len(names)))), self.random.randrange(1000))

    def edits(self) -> Iterator[Step]:
        if self.chance(0.8):
            yield self.write(CHANGES, 3)
        if self.chance(0.6):
            yield self.write(ENTRIES, 3)

    def flags(self, *choices: tuple[str, float]) -> str:
        if self.layout.one_server:
            choices += (("--server-side", 0.5),)
        return " ".join(flag for flag, probability in choices if self.chance(probability))

    def removal(self) -> str:
        limit = f"--max-delete={self.random.choice([0, 2, 1000, 1000])}"
        flags = ["", "", "--no-delete", "--delete-foreign", f"--delete-foreign {limit}", limit, "--delete-before"]
        return self.random.choice(flags)

    def mishap(self, probability: float) -> tuple[str, int]:
        if not self.chance(probability):
            return "", 0
        mishap = self.random.choice([*INTERRUPTIONS, *WRITER_SECONDS])
        return mishap, self.random.randrange(8) * (mishap in INTERRUPTIONS)

    def sync(self) -> Sync:
        if self.chance(0.15):
            self.filter = self.any_filter()
        flags = self.flags((self.removal(), 1), ("--verify=read-back", 0.1))
        step = Sync(self.filter, flags.strip(), *self.mishap(0.3))
        if self.filter in REFUSED_FILTERS:
            self.filter = ""
        return step

    def again(self) -> Iterator[Step]:
        yield from self.edits()
        if self.chance(0.3):
            yield self.write(self.random.choice([FOREIGN, FOREIGN, DAMAGE]), 2)
        yield self.sync()

    def verify(self) -> Iterator[Step]:
        if self.chance(0.5):
            yield self.write(DAMAGE, 2)
        yield Verify()

    def compare(self) -> Iterator[Step]:
        if self.chance(0.4):
            yield from self.edits()
        yield Compare(self.layout.dataset_filter or self.filter, self.chance(0.25))

    def follow(self) -> Iterator[Step]:
        # A follower counts its removals over hours, which the oracle does not know.
        removal = self.random.choice(["--max-delete=1000", "--max-delete=1000 --delete-foreign", "--no-delete"])
        yield Follow(self.filter, self.flags((removal, 1)))
        for _ in range(2):
            yield from self.edits()
            yield CatchUp(self.random.choice(["agent", "hub"]) if self.chance(0.2) else "")

    def protect(self) -> Iterator[Step]:
        rule = Protect(self.filter, self.flags())
        yield rule
        yield from self.edits()
        yield rule

    def cut_over(self) -> Iterator[Step]:
        if self.chance(0.3):
            yield from self.follow()
        yield from self.edits()
        common = ("--read-source", 0.3), ("--delete-foreign", 0.2), ("--max-delete=1000", 0.7)
        yield Cutover("", self.flags(*common, ("--allow-left-out", 0.3)), *self.mishap(0.4))
        # Taken only if the first has failed.
        yield Cutover("", self.flags(*common, ("--allow-left-out", 1)))
        if self.chance(0.5):
            yield VerifyOldSource(self.chance(0.3))
        yield self.write(self.random.choice([ENTRIES, ENTRIES, CHANGES]), 1)
        yield VerifyOldSource(self.chance(0.3))

    def tell(self) -> Iterator[Step]:
        yield self.layout
        yield Write("file names-for-filters", self.random.randrange(1000))
        for _ in range(3):
            yield self.write(ENTRIES, 5)
        if self.chance(0.2 if self.is_tidy else 0.7):
            yield self.write(FOREIGN, 4)
        if self.layout.target == "plain" and self.chance(0.4):
            yield Refuse(tags=True) if self.chance(0.7) else Refuse(ending=".env")
        if self.chance(0.2):
            yield Upgrade(self.random.randrange(1000))
        if self.chance(0.85):
            yield self.sync()
            for _ in range(3):
                yield from self.random.choice([self.again, self.again, self.again, self.verify, self.compare])()
        if self.layout.named:
            yield from self.cut_over()
        else:
            yield from self.protect() if self.chance(0.5) and not self.layout.whole else self.follow()


def generate(seed: int) -> list[Step]:
    return list(Storyteller(seed).tell())
