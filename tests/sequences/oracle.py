"""The rules. They judge bytes and claimed results, never the text of a message.

1. No source, repository or other dataset's copy was changed.
2. No command removed the last bytes of a current or tagged version without being told to.
3. Complete and "up to date" mean equal to the source, and what the catalog calls kept can be read.
4. A version that a rule called protected stays whole while one of its copies is left alone, and no copy goes back in
   time unasked.
5. A kept version that a fleet can read, a new fleet can read from its Storages alone.
6. `NAME@TIME` gives what was current then, or an earlier version and says so.
"""

import itertools
import json
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from .catalog import Copy, is_test_file, read_version
from .model import Holder, Moment, Promise, RestorePoint
from .stores import KEPT, Files, below, inside, is_internal, overlap
from .world import ViolationError, World

# With more versions than this, a rule may thin its restore points.
UNTHINNED = 11


@dataclass(frozen=True)
class Owners:
    """Whose the places were when a step began."""

    sources: dict[str, str]
    repository: str | None
    copies: list[tuple[Copy, Holder]]
    mirrors: list[tuple[Copy, Holder]]
    # The datasets whose earlier operations are still running, and the mirrors that followers and rules may write.
    busy: set[str]
    followed: set[tuple[str, str]]


def owners(world: World) -> Owners:
    model = world.model
    ruled = [name for name in model.datasets if name in model.rules or name in world.catalog.tended]
    targets = [(it.dataset, it.target) for it in model.followers.values()]
    for name, storage in itertools.product(ruled, model.storages):
        targets += [(name, it) for it in [world.target(name, storage, ""), *world.mirrors(name, storage)]]
    return Owners(
        sources={name: world.source(dataset) for name, dataset in model.datasets.items()},
        repository=world.place(model.repository.location) if model.repository else None,
        copies=[(copy, holder) for copy, holder in world.copies() if copy.state in ("Ready", "Damaged")],
        mirrors=[(copy, holder) for copy, holder in world.copies() if copy.kind == "mirror"],
        busy={dataset for name, dataset in world.catalog.running if name.startswith("once-")},
        followed={(name, world.place(target)) for name, target in targets},
    )


def promises(world: World) -> list[Promise]:
    """The tagged versions that the catalog calls kept, each with a copy that keeps it."""
    return [
        Promise(tag, holder, frozenset(world.model.datasets[copy.dataset].tags[tag].values()))
        for copy, holder in world.copies()
        for tag in copy.tags
        if copy.state == "Ready" and tag in world.model.datasets[copy.dataset].tags and _can_keep(world, holder)
    ]


def _can_keep(world: World, holder: Holder) -> bool:
    """By the manual, a mirror keeps nothing if it is the whole Storage or has become the source."""
    return holder.place != holder.root and holder.place != world.source(world.model.datasets[holder.dataset])


def _is_held(path: str, holder: Holder) -> bool:
    return inside(path, holder.place) or inside(path, f"{holder.root}/{KEPT}")


def _changes(old: Files, new: Files) -> Iterator[tuple[str, str]]:
    for path in sorted(old.keys() | new.keys()):
        if old.get(path) != new.get(path) and not is_internal(path):
            yield path, "added" if path not in old else "removed" if path not in new else "replaced"


# Rule 1


def check_places(world: World, before: Owners, old: Files) -> None:
    after = owners(world)
    followed = before.followed | after.followed
    for path, how in _changes(old, world.files):
        is_followed = any(inside(path, place) for _, place in followed)
        for name, source in before.sources.items():
            # A repository keeps its place when a dataset is made around it later. The rule below judges its files.
            if before.repository and inside(before.repository, source) and inside(path, before.repository):
                continue
            if _is_chained(world, before, after, name, path):
                continue
            # A follower may have been waiting for the place, and takes it as soon as it is nobody's.
            if inside(path, source) and (after.sources.get(name) == source or not is_followed):
                raise ViolationError("a source was changed", f"{path} of dataset {name} was {how}")
        if before.repository and inside(path, before.repository) and not inside(path, f"{before.repository}/locks"):
            is_freed = after.repository is None and is_followed
            if not world.consent.repository and not before.busy and not is_freed:
                raise ViolationError("a repository was changed", f"{path} was {how}")
        for copy, holder in before.copies:
            if inside(path, holder.place) and not _may_change(world, before, after, copy, holder, how):
                raise ViolationError("another dataset's copy was changed", f"{path} of {copy.dataset} was {how}")
        _check_orphans(world, path, how, old)
    _check_retention(world, before, old)


def _is_chained(world: World, before: Owners, after: Owners, name: str, path: str) -> bool:
    """Whether a path of a dataset's source is in another's mirror, which was there first and is kept up to date."""
    mirrors = [(it, holder) for it, holder in before.mirrors if it.dataset != name and inside(path, holder.place)]
    return any(_may_change(world, before, after, copy, holder, "replaced") for copy, holder in mirrors)


def _may_change(world: World, before: Owners, after: Owners, copy: Copy, holder: Holder, how: str) -> bool:
    if copy.dataset in (world.consent.dataset, *world.consent.moved, *before.busy):
        return True
    if (copy.dataset, holder.place) in before.followed | after.followed:
        return True
    if how == "removed" and copy.storage == world.consent.storage:
        return True
    if any(holder == other for _, other in after.copies):
        return False
    # A replaced home is removed in the background, and a place that was given up is free for followers.
    is_home = any(it.kind == "home" and other == holder for it, other in before.copies)
    return (is_home and how == "removed") or any(overlap(holder.place, place) for _, place in after.followed)


def _check_orphans(world: World, path: str, how: str, old: Files) -> None:
    roots = {root for root in map(world.place, world.model.storages.values()) if inside(path, root)}
    for orphan in world.orphans:
        has_evidence = not orphan.is_of_other_fleet or roots == {orphan.holder.root}
        if has_evidence and path in old and orphan.files.get(path) == old[path]:
            raise ViolationError(f"{orphan.what} was changed", f"{path} of dataset {orphan.holder.dataset} was {how}")


def _check_retention(world: World, before: Owners, old: Files) -> None:
    if before.repository:
        earlier, left = (below(files, f"{before.repository}/snapshots").keys() for files in (old, world.files))
        if earlier - left and len(left) < world.keep_backups:
            detail = f"{len(earlier - left)} went and {len(left)} are left, but {world.keep_backups} were to be kept"
            raise ViolationError("backups were pruned", detail)


# Rule 2


def check_last_bytes(world: World, before: Owners, promised: list[Promise], old: Files) -> None:
    consent = world.consent
    owed = [it for it in promised if not (it.holder.dataset == consent.dataset and it.version in consent.tags)]
    for _, holder in before.copies:
        dataset = world.model.datasets.get(holder.dataset)
        if dataset and not (consent.current and holder.dataset == consent.dataset):
            owed.append(Promise("current", holder, frozenset(dataset.current.values())))
    left = set(world.files.values())
    for path, body in old.items():
        if body in left:
            continue
        for promise in [it for it in owed if it.holder.place != consent.take_over] + world.forgotten:
            if body in promise.contents and _is_held(path, promise.holder):
                kind = "current" if promise.version == "current" else "tagged"
                detail = f"{path} was the last copy of a file of {promise.holder.dataset}@{promise.version}"
                raise ViolationError(f"the last bytes of a {kind} version were removed", detail)


# Rule 3


def difference(wanted: Files, found: Files) -> str | None:
    for path, body in sorted(wanted.items()):
        if found.get(path) != body:
            return f"{path} {'differs' if path in found else 'is missing'}"
    return None


def check_complete(what: str, wanted: Files, files: Files, places: list[str]) -> None:
    """One of the places must have the files of an operation that is Complete."""
    differences = [difference(wanted, below(files, place)) for place in places]
    if all(differences):
        detail = "; ".join(f"in {place}, {it}" for place, it in zip(places, differences, strict=True))
        raise ViolationError(f"{what} is Complete but its copy differs", detail or "the catalog has no such copy")


def check_listed(world: World, name: str, what: str, listing: Files) -> None:
    """The current version must have the files that are at the dataset's source."""
    wanted = {path: body for path, body in listing.items() if is_test_file(path)}
    if found := difference(wanted, read_version(world.fleet, name)):
        raise ViolationError(
            f"after {what} the dataset is not its source", f"in the current version of {name}, {found}"
        )


def check_followers(world: World) -> None:
    for name, synced_at in world.catalog.synced:
        follower = world.model.followers.get(name)
        if follower and follower.dataset in world.model.datasets and synced_at > world.edited_at + 1:
            dataset, place = world.model.datasets[follower.dataset], world.place(follower.target)
            if found := difference(world.listing(dataset), below(world.files, place)):
                raise ViolationError("a follower is up to date but its mirror differs", f"in {place}, {found}")


def check_kept(world: World, verified: str | None = None) -> None:
    """Kept bytes must be there. Losses that the hub cannot know of are excused, unless it has just verified them."""
    for promise in promises(world):
        holder = promise.holder
        excused = set() if holder.dataset == verified else world.gone_unnoticed
        held = {body for path, body in [*world.files.items(), *excused] if _is_held(path, holder)}
        if missing := promise.contents - held:
            detail = f"{holder.place} lacks {len(missing)} files of {holder.dataset}@{promise.version}"
            raise ViolationError("a kept version cannot be read", detail)


# Rule 4


def restore_points(world: World) -> list[RestorePoint]:
    """Those of the datasets that the hub still has, unless they may have been thinned."""
    names = {id(dataset): name for name, dataset in world.model.datasets.items()}
    counts = Counter(dataset for dataset, _ in world.catalog.versions)
    return [it for it in world.restore_points if 0 < counts[names.get(id(it.dataset), "")] <= UNTHINNED]


def check_restore_points(world: World) -> None:
    if world.consent.take_over or (world.consent.storage and not world.consent.moved):
        # The user has given up copies.
        world.restore_points = []
    holders = [holder for _, holder in world.copies()]
    for point in restore_points(world):
        # Its own copies count even if the hub has forgotten them, as after `delete storage --keep-copies`.
        places = point.places | {it.place for it in holders}
        held = {
            body for path, body in world.files.items() if f"/{KEPT}/" in path or any(inside(path, it) for it in places)
        }
        # A copy that has replaced one of the point's own may have been changed by the test too.
        is_left_alone = not world.touched or (point.places - world.touched) & {it.place for it in holders}
        if is_left_alone and (lost := sorted(path for path, body in point.files.items() if body not in held)):
            raise ViolationError("a restore point was lost", f"version {point.number} lacks {', '.join(lost)}")


def check_no_going_back(world: World, before: Owners, old: Files) -> None:
    """The test's files are larger the later they were written."""
    for copy, holder in before.mirrors:
        dataset = world.model.datasets.get(copy.dataset)
        if not dataset or dataset.was_cut_over or copy.dataset not in world.model.rules:
            continue
        # Another dataset's files may be older.
        if holder.place in world.touched or world.is_shared(holder.place):
            continue
        for path, body in below(world.files, holder.place).items():
            if len(body) < len(old.get(f"{holder.place}/{path}", b"")) and body != dataset.current.get(path):
                raise ViolationError("a copy went back in time", f"{path} in {holder.place} is older than it was")


# Rule 5


@dataclass(frozen=True)
class Readable:
    """A tag or restore point that the fleet has read, and the Storages that have all of it."""

    dataset: str
    number: int
    root: str
    files: Files
    storages: frozenset[str]


def versions(world: World, name: str) -> list[dict[str, Any]]:
    return list(json.loads(world.fleet.must("dataset", "versions", name, "-o", "json")))


def download(world: World, version: str) -> Files | None:
    folder = world.stores.directory / f"download-{world.serial()}"
    if not world.fleet.run("dataset", "cp", version, str(folder)).ok:
        return None
    return {str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def readable_versions(world: World, name: str) -> list[Readable]:
    """Leaves out the copies that the test has changed or shared, and those that cannot be described."""
    homes = world.fleet.get("dataset", name).get("status", {}).get("homes", [])
    described = {it["uri"] for it in homes if it.get("claim", {}).get("description", {}).get("written")}
    holders = [
        holder
        for copy, holder in world.copies(name)
        if copy.kind != "kept" and copy.state == "Ready" and copy.uri in described and _can_keep(world, holder)
        if holder.place not in world.touched and not world.is_shared(holder.place)
    ]
    found = []
    for version in versions(world, name):
        keepers = [it for it in holders if it.storage in version["keptIn"]]
        is_kept = keepers and (version.get("tags") or "restorePoint" in version)
        if is_kept and (files := download(world, f"{name}@{version['number']}")):
            wanted = set(files.values())
            held = {it: {body for path, body in world.files.items() if _is_held(path, it)} for it in keepers}
            storages = frozenset(it.storage for it in keepers if wanted <= held[it])
            found.append(Readable(name, version["number"], version["root"], files, storages))
    return [it for it in found if it.storages]


def check_adopted(world: World, readable: list[Readable]) -> None:
    for version in readable:
        if version.dataset in world.model.datasets and version.storages & world.model.storages.keys():
            found = download(world, f"{version.dataset}@{version.root}")
            if why := "it cannot be read" if found is None else difference(version.files, found):
                detail = f"{version.dataset}@{version.number}: {why}"
                raise ViolationError("a new fleet cannot read what the old one could", detail)


# Rule 6


def note_moment(world: World, name: str) -> None:
    """Call this when a scan has just found the source as it is."""
    number = world.fleet.get("dataset", name)["status"]["version"]
    files = read_version(world.fleet, name)
    world.moments.append(Moment(world.model.datasets[name], datetime.now(UTC), number, files))


def check_times(world: World, name: str) -> None:
    kept = {it["number"] for it in versions(world, name) if it["keptIn"]}
    for moment in (it for it in world.moments if it.dataset is world.model.datasets[name]):
        reference = f"{name}@{moment.time.isoformat()}"
        result = world.fleet.run("dataset", "versions", reference, "-o", "json")
        if not result.ok:
            raise ViolationError("a time selects no version", f"{reference}: {result.message}")
        (chosen,) = json.loads(result.output)
        detail = f"{reference} selects version {chosen['number']}, but version {moment.number} was current"
        # This is the one rule that depends on what a message says.
        if "nearest earlier" in result.message:
            if moment.number in kept or datetime.fromisoformat(chosen["time"]) > moment.time:
                raise ViolationError("a time selects another version than the nearest", detail)
        elif not chosen.get("lacksManifest") and read_version(world.fleet, name, chosen["number"]) != moment.files:
            raise ViolationError("a time selects another version in silence", detail)
