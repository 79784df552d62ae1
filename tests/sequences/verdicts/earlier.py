"""Checks that whatever a sync has replaced or removed at its target can be got back."""

import tempfile
from pathlib import Path

from .oracle import Pass, Violations, broken, files
from .pair import Pair
from .places import Entries, Entry, Folder, is_text


def violations(ended: Pass) -> Violations:
    """What an interrupted pass has taken is due after the next pass that finishes."""
    pair = ended.pair
    # Followers and rules thin their restore points.
    if ended.command not in ("sync", "cutover"):
        pair.taken = []
        return
    for path, old in files(ended.before).items():
        new = ended.now.target.get(path)
        if old.body and is_text(path) and not (new and new.contents == old.contents):
            pair.taken.append((path, old))
    if not ended.has_finished or not pair.taken:
        return
    missing, pair.taken = pair.taken, []
    pair.tally.add("results", *["earlier content asked for"] * len(missing))
    points = pair.query("select dataset, version from versions where restore_point order by version desc")
    for version in (f"{row['dataset']}@{row['version']}" for row in points):
        if missing:
            kept = _download(pair, version)
            missing = [(path, old) for path, old in missing if not _has(pair, version, kept, path, old)]
    yield from broken("every earlier content can be got back", [path for path, _ in missing], ended.outcome.message)


def _download(pair: Pair, version: str) -> Entries:
    with tempfile.TemporaryDirectory() as scratch:
        folder = Folder(Path(scratch, "version"), Path(scratch))
        pair.fleet.run("dataset", "cp", version, str(folder.root))
        return folder.read()


def _has(pair: Pair, version: str, kept: Entries, path: str, old: Entry) -> bool:
    # A key that fits no folder is kept under an escaped name.
    found = [entry for other, entry in kept.items() if other == path or other.startswith(".odd-keys/")]
    if any(entry.contents == old.contents for entry in found):
        return True
    # A version that had lost a file before the sync cannot be downloaded as a whole.
    return pair.fleet.run("dataset", "cat", f"{version}:{path}").output == old.body
