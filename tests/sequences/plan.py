"""What the generator expects to exist, and its choices of names, so that steps meet at the same few places."""

from random import Random

from .stores import NAMES, inside

DATASETS, STORAGES = ("one", "two"), ("lake", "shelf")


class Plan:
    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        # The dataset, Storage and tag that the next step is about.
        self.dataset, self.storage, self.tag = DATASETS[0], STORAGES[0], "v0"
        # How likely a new place is to be put onto one that is in use.
        self.crowding = self.random.choice([0, 0.15, 0.4])
        self.store = self.random.choice(["disk", "disk", "s3"])
        self.clusters = ["a"]
        self.is_hub_stale = False
        # What exists, and the places that it has or last had.
        self.existing: set[str] = set()
        self.places: dict[str, str] = {}
        self._paths: dict[tuple[str, str], str] = {}
        self._collides = False
        self._count = 0

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def victim(self) -> str:
        """The process to kill during an operation, if any."""
        return self.random.choice(["hub", *self.clusters]) if self.chance(0.06) else ""

    def other_dataset(self) -> None:
        self.dataset = DATASETS[self.dataset == DATASETS[0]]

    def other_storage(self) -> None:
        self.storage = STORAGES[self.storage == STORAGES[0]]

    def prefer_buckets(self) -> None:
        self.store = "s3"

    def storages(self) -> list[str]:
        return [name for name in STORAGES if name in self.existing]

    def collide(self) -> None:
        """Puts the next new source, Storage or mirror onto a place that is in use."""
        self._collides = True

    def _is_colliding(self) -> bool:
        collides, self._collides = self._collides, False
        return collides or self.chance(self.crowding)

    def _any_store(self) -> str:
        return self.store if self.chance(0.8) else self.random.choice(list(NAMES))

    def _create(self, what: str, place: str) -> str:
        """Notes a place, and returns one of its names."""
        self.existing.add(what)
        self.places[what] = place
        store, slash, path = place.partition("/")
        return (self.random.choice(NAMES[store]) if self.chance(0.5) else store) + slash + path

    def _fresh(self, prefix: str) -> str:
        """An unused place, often in the folder of a Storage, where a `--path` can reach it."""
        self._count += 1
        return f"{self._any_store()}/{self.random.choice(['', 'lake/', 'lake/'])}{prefix}{self._count}"

    def new_source(self) -> str:
        if self.dataset in self.places and not self._collides and self.chance(0.7):
            return self._create(self.dataset, self.places[self.dataset])
        mirrors = [place for what, place in self.places.items() if " in " in what]
        if self._is_colliding():
            default_paths = [f"{self.store}/{self.storage}/{name}" for name in DATASETS]
            place = self.random.choice(mirrors or default_paths)
            return self._create(self.dataset, place + "/d" * self.chance(0.2))
        if self.store == "s3" and self.chance(0.3):
            # The URI of its default mirror, at another provider.
            return self._create(self.dataset, f"provider/{self.storage}/{self.dataset}")
        return self._create(self.dataset, self._fresh("source"))

    def new_storage(self) -> str:
        if self.storage in self.places and not self._collides and self.chance(0.8):
            return self._create(self.storage, self.places[self.storage])
        if self._is_colliding() and self.places:
            others = [self.places[name] for name in STORAGES if name in self.places and self.chance(0.8)]
            if others and self.chance(0.6):
                return self._create(self.storage, others[0])
            place = self.random.choice(others or list(self.places.values()))
            return self._create(self.storage, self.random.choice([place, f"{place}/inner", place.rsplit("/", 1)[0]]))
        return self._create(self.storage, f"{self._any_store()}/{self.storage}")

    def new_repository(self) -> str:
        if self.places and self.chance(self.crowding / 2):
            return self._create("safe", f"{self.random.choice(list(self.places.values()))}/backups")
        return self._create("safe", self._fresh("backups"))

    def new_tag(self) -> str:
        self._count += 1
        self.tag = f"v{self._count}"
        return self.tag

    def path(self) -> str:
        """A `--path` for the dataset in the Storage; empty for the default."""
        root, key = self.places.get(self.storage, ""), (self.dataset, self.storage)
        mirror = f"{self.dataset} in {self.storage}"
        taken = [it for what, it in self.places.items() if inside(it, root) and it != root and what != mirror]
        is_new = key not in self._paths
        if (is_new or self._collides) and self._is_colliding() and taken:
            self._paths[key] = self.random.choice(taken)[len(root) + 1 :] + self.random.choice(["", "", "", "/d"])
        elif is_new or self.chance(0.04):
            self._paths[key] = self.random.choice(["", "", "", "", f"{self.dataset}-data", "data", "/"])
        path = self._paths[key]
        self.places[mirror] = f"{root}/{path or self.dataset}".rstrip("/")
        return path

    def delete_dataset(self) -> None:
        self.existing.discard(self.dataset)

    def delete_storage(self) -> None:
        self.existing.discard(self.storage)

    def start_other_fleet(self) -> None:
        self.existing, self.clusters, self.is_hub_stale = set(), ["a"], True
