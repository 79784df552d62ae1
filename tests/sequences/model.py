"""What the user has made and been promised. Plain data, so that it can be saved with a snapshot of the hub."""

from dataclasses import dataclass, field
from datetime import datetime

from .stores import Files, Location


@dataclass(frozen=True)
class Holder:
    """The places of a copy and of its Storage."""

    dataset: str
    storage: str
    place: str
    root: str


@dataclass
class Dataset:
    # Tells it from an earlier dataset of the same name.
    serial: int
    origin: Location
    # The mirror that is its source since a cutover.
    cutover: Holder | None = None
    was_cut_over: bool = False
    # Other people's paths in that mirror, which the dataset may leave out.
    foreign: set[str] = field(default_factory=set)
    # The files that were written to a mirror while it was the source.
    written: Files = field(default_factory=dict)
    # The last mirror in which a file was replaced while it was the source.
    changed_mirror: Holder | None = None
    # The files of its source. They stay if the source is lost.
    current: Files = field(default_factory=dict)
    # A rescan has outlasted its command, and accepts an empty source whenever it runs.
    is_rescan_pending: bool = False
    tags: dict[str, Files] = field(default_factory=dict)


@dataclass
class Repository:
    location: Location
    keep: int


@dataclass(frozen=True)
class Follower:
    """A sync that repeats by itself, with `--follow` or `--schedule`."""

    dataset: str
    storage: str
    target: Location
    is_scheduled: bool


@dataclass
class Model:
    """What the hub has been told."""

    datasets: dict[str, Dataset] = field(default_factory=dict)
    storages: dict[str, Location] = field(default_factory=dict)
    repository: Repository | None = None
    followers: dict[str, Follower] = field(default_factory=dict)
    # The names of the datasets that have a CopyRule. It outlives its dataset, and applies to the next of that name.
    rules: set[str] = field(default_factory=set)


@dataclass
class Orphan:
    """Files that the hub no longer knows to be in use. Only `--take-over` may replace them."""

    what: str
    holder: Holder
    files: Files
    # Whether only the claim in its Storage tells whose they are, and no agent's ledger.
    is_of_other_fleet: bool = False


@dataclass(frozen=True)
class Promise:
    """A version whose last bytes must not be removed from this copy."""

    version: str
    holder: Holder
    contents: frozenset[bytes]


@dataclass(frozen=True)
class RestorePoint:
    """A version that a rule called protected, and the places of the copies that had it then."""

    dataset: Dataset
    number: int
    files: Files
    places: set[str]


@dataclass(frozen=True)
class Moment:
    """A time at which the hub knew what a dataset's source had."""

    dataset: Dataset
    time: datetime
    number: int
    files: Files
