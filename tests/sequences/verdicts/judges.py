"""The differences between two places, as rsync and boto3 find them. Nothing here asks Fluvial."""

import os
import re
import subprocess
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from ..processes import SetupError
from .places import Entries, Entry, Folder, Place, clashes, fits_a_folder, is_text, parents

# What stores answer for an object that was written without a type.
NO_TYPE = ("binary/octet-stream", "application/octet-stream")


@dataclass(frozen=True)
class Filter:
    flags: tuple[str, ...] = ()
    # The same selection for rsync, if its flags differ.
    rsync: tuple[str, ...] = ()
    # Whether rsync and the AWS CLI read the flags differently, so that Fluvial may refuse them.
    is_ambiguous: bool = False

    @property
    def rules(self) -> tuple[str, ...]:
        return self.rsync or self.flags

    @property
    def selects_files(self) -> bool:
        """Whether it names the files to take. rsync then makes every directory, and the AWS CLI makes none."""
        return "--exclude=*" in self.rules


PICTURES = ("--include=*/", "--include=*.jpg", "--exclude=*")
LOGS_BUT_ONE = ("--include=keep.log", "--exclude=*.log")
FILTERS = {
    "": Filter(),
    "no-logs": Filter(("--exclude=*.log",)),
    "no-secrets": Filter(("--exclude=.env", "--exclude=keys/")),
    "no-cache": Filter(("--exclude=cache",)),
    "anchored": Filter(("--exclude=/docs/2026",)),
    "exception": Filter(("--exclude=*.log", "--exclude=!keep.log"), LOGS_BUT_ONE),
    "pictures": Filter(("--include=*.jpg",), ("--include=**.jpg/**", *PICTURES)),
    "pictures-as-in-rsync": Filter(PICTURES, is_ambiguous=True),
    "pictures-as-in-aws": Filter(("--exclude=*", "--include=*.jpg"), PICTURES, is_ambiguous=True),
    "exception-as-in-rsync": Filter(LOGS_BUT_ONE, is_ambiguous=True),
    "exception-as-in-aws": Filter(("--exclude=*.log", "--include=keep.log"), LOGS_BUT_ONE, is_ambiguous=True),
    "nothing": Filter(("--include=*.nothing",), ("--include=*/", "--include=*.nothing", "--exclude=*")),
}


@dataclass(frozen=True, order=True)
class Difference:
    path: str
    # `missing`, `extra`, `contents`, `mode`, `time`, `hard link`, or `attribute` with its name in `detail`.
    kind: str
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.path!r} ({f'{self.kind} {self.detail}'.strip()})"


def rsync(source: Path, target: Path, *flags: str) -> list[tuple[str, str]]:
    """What rsync would do to make the target like the source: its itemized change and the path, for each entry."""
    command = ["rsync", "--dry-run", "--archive", "--8-bit-output", "--out-format=%i %n", "--exclude=.fluvial-*"]
    done = subprocess.run([*command, *flags, f"{source}/", f"{target}/"], capture_output=True, check=False)
    # A directory with excluded files cannot give way to a file of its name. rsync then fails, and lists no change.
    blocked = re.findall(rb"^could not make way for new [a-z ]+: (.*)$", done.stderr, re.MULTILINE)
    # With 24, a follower has removed a file meanwhile.
    if done.returncode not in (0, 24) and not blocked:
        raise SetupError(f"rsync ended with {done.returncode}: {done.stderr!r}")
    items = [re.fullmatch(rb"(\*deleting  |[<>ch.][fdLDS].{9}) (.*)", line) for line in done.stdout.split(b"\n")]
    changes = [(item[1].decode(), _unescape(item[2])) for item in items if item and item[2] != b"./"]
    return changes + [(">f+++++++++", _unescape(path)) for path in blocked]


def _unescape(name: bytes) -> str:
    return os.fsdecode(re.sub(rb"\\#([0-7]{3})", lambda digits: bytes([int(digits[1], 8)]), name))


def select(paths: Iterable[str], rules: Sequence[str]) -> set[str]:
    """The paths that rsync selects. Keys that fit no folder are given to it under the nearest name that does."""
    if not rules:
        return set(paths)
    trees: list[Entries] = []
    originals: dict[str, list[str]] = {}
    for path in paths:
        names = [name if name.strip(".") else "_" for name in path.removesuffix("/").split("/")]
        fitting = "/".join(name[-255:] for name in names) + "/" * path.endswith("/")
        originals.setdefault(fitting, []).append(path)
        if all(clashes(fitting, tree) for tree in trees):
            trees.append({})
        next(tree for tree in trees if not clashes(fitting, tree))[fitting] = Entry()
    selected = set()
    for tree in trees:
        with tempfile.TemporaryDirectory() as scratch:
            folder = Folder(Path(scratch, "tree"), Path(scratch))
            for path in tree:
                folder.write(path, Entry("directory" if path.endswith("/") else "file"))
            for _, path in rsync(folder.root, Path(scratch, "empty"), *rules):
                selected.update(originals.get(path, []) if path in tree else [])
    return selected


class Comparison:
    """Both places as they are now, and how they differ in what the filter selects."""

    def __init__(self, source: Place, target: Place, selection: Filter) -> None:
        self.source = source.read()
        self.target = target.read()
        self.from_folder = isinstance(source, Folder)
        self.to_folder = isinstance(target, Folder)
        self.is_between_buckets = not (self.from_folder or self.to_folder)
        self._rules = selection.rules
        self.selected = self.select(self.source.keys() | self.target.keys())
        if selection.selects_files and "--include=*/" not in selection.flags:
            # rsync needs that rule to enter directories. It does not select the objects whose keys end in a slash.
            with_data = {path for path, entry in self.source.items() if path.endswith("/") and entry.body}
            markers = {path for path in self.selected if path.endswith("/")} if self.is_between_buckets else with_data
            self.selected -= markers
        if isinstance(source, Folder) and isinstance(target, Folder):
            found = set(self._by_rsync(source.root, target.root, selection.rules))
        else:
            found = set(self._by_listings())
        if selection.selects_files:
            # Between buckets, `--include '*/'` selects the markers, which are objects like any other.
            optional = ("extra",) if self.is_between_buckets else ("missing", "extra")
            found = {one for one in found if not (one.path.endswith("/") and one.kind in optional)}
            # Such a filter takes a directory only for the sake of the files in it.
            taken = [path for path in self.source.keys() & self.target.keys() & self.selected if path[-1] != "/"]
            needed = {parent for path in taken for parent in parents(path)}
            found = {one for one in found if not one.path.endswith("/") or one.kind != "mode" or one.path in needed}
        self.differences = sorted(found)

    def select(self, paths: Iterable[str]) -> set[str]:
        return select(paths, self._rules)

    def _by_rsync(self, source: Path, target: Path, rules: Sequence[str]) -> Iterator[Difference]:
        flags = ["--checksum", "--delete", "--modify-window=-1", *rules]
        for change, path in rsync(source, target, *flags):
            if change.startswith("*deleting"):
                yield Difference(path, "extra")
            elif "+" in change:
                yield Difference(path, "contents" if path in self.target else "missing")
            elif change[2] == "c" or change[3] == "s":
                yield Difference(path, "contents")
            else:
                yield from [Difference(path, "time")] * (change[4] in "tT")
                yield from [Difference(path, "mode")] * (change[5] == "p")
        # With this flag, rsync says nothing else about the second name of a file, so it takes a run of its own.
        for change, path in rsync(source, target, "--hard-links", *flags):
            if change.startswith("h") and path in self.target:
                yield Difference(path, "hard link")

    def _by_listings(self) -> Iterator[Difference]:
        # Between a folder and a bucket, a directory is there if anything lies below it. Between buckets it is a key.
        is_mixed = not self.is_between_buckets
        implied_at_source = {parent for path in self.source if is_mixed for parent in parents(path)}
        implied_at_target = {parent for path in self.target if is_mixed for parent in parents(path)}
        for path in self.selected:
            original = self.source.get(path)
            copy = self.target.get(path)
            if original and copy:
                yield from self._compare(path, original, copy)
            elif original and not (original.kind == "directory" and path in implied_at_target):
                yield Difference(path, "missing")
            elif copy and not (copy.kind == "directory" and path in implied_at_source):
                yield Difference(path, "extra")

    def _compare(self, path: str, original: Entry, copy: Entry) -> Iterator[Difference]:
        if original.contents != copy.contents:
            yield Difference(path, "contents")
            return
        if original.kind != "link" and None not in (original.mode, copy.mode) and original.mode != copy.mode:
            yield Difference(path, "mode")
        # As with rsync, a name that the filter leaves out does not count.
        others = (self.source[other] for other in self.source.keys() & self.selected - {path})
        if original.has_other_names and any(other.stamp == original.stamp for other in others):
            yield Difference(path, "hard link")
        if original.kind == "file" and original.mtime_ns not in (None, copy.mtime_ns):
            yield Difference(path, "time")
        for name in set() if self.from_folder else original.attributes.keys() | copy.attributes.keys():
            value = original.attributes.get(name)
            if value != copy.attributes.get(name) and not (self.to_folder and value in NO_TYPE):
                yield Difference(path, "attribute", name)

    def is_key_without_file(self, path: str) -> bool:
        """Whether the source has this key, and no folder could have it as a file."""
        wanted = {other: entry for other, entry in self.source.items() if other in self.selected}
        return not self.from_folder and (path.endswith("/") or not fits_a_folder(path) or clashes(path, wanted))

    def counted(self, entries: Entries) -> Entries:
        """Directories are not counted, but between buckets a marker is an object like any other."""
        return {path: entry for path, entry in entries.items() if self.is_between_buckets or entry.kind != "directory"}

    def cannot_be_copied(self, path: str, target: Place, keeps_outer_links: bool) -> bool:
        """Whether the target has no way to hold this entry of the source."""
        entry = self.source[path]
        if entry.kind in ("fifo", "socket") or not is_text(path):
            return True
        if entry.kind == "link":
            destination = os.path.normpath(os.path.join(os.path.dirname(path), os.fsdecode(entry.body)))
            return not keeps_outer_links and destination.startswith(("/", ".."))
        is_odd = not fits_a_folder(path) or clashes(path, self.source) or (path.endswith("/") and bool(entry.body))
        return is_odd and target.store != "plain"
