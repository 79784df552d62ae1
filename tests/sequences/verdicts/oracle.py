"""The rules between what Fluvial says and what the judges find. Each check yields the rules that are broken."""

import os
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from ..world import ViolationError
from .judges import Comparison, Difference
from .limits import HADOOP_MARKER, Case, is_verified, limit_of, survives_a_mirror
from .pair import LEFT_OUT, SECRET, Options, Outcome, Pair, Row
from .places import Entries, clashes, fits_a_folder, is_text, parents

Violations = Iterator[ViolationError]
BARE_VERDICT = re.compile("(is up to date|are equal)(?!, except)")
NOT_COPIED = {"Unsupported", "Refused", "Unreadable", "Archived", "Changing", "Vanished", "Busy"}
ONLY_AT_TARGET = {"Foreign", "Retained", "Excluded"}
# The reasons with which a row accounts for each kind of difference. The others take `MetadataDropped`.
REASONS = {
    "missing": NOT_COPIED | {"Missing"},
    "contents": NOT_COPIED | {"Different"},
    "extra": ONLY_AT_TARGET | {"Unsupported", "Refused"},
}


def broken(rule: str, found: Iterable[object], remark: str = "") -> Violations:
    if examples := [repr(one) if isinstance(one, str) else str(one) for one in found]:
        more = f" and {len(examples) - 4} more" if len(examples) > 4 else ""
        yield ViolationError(rule, ", ".join(examples[:4]) + more + (f"; {remark}" if remark else ""))


def as_reported(path: str) -> str:
    """A report escapes the bytes of a name that is not UTF-8."""
    return "/".join(name if is_text(name) else repr(os.fsencode(name))[2:-1] for name in path.split("/"))


def covers(row: Row, path: str) -> bool:
    """A row for a directory covers what is below it, unless the row is about its own attributes."""
    path = as_reported(path)
    if row.path in (path, path.removesuffix("/")):
        return True
    return row.reason != "MetadataDropped" and path.startswith(row.path.removesuffix("/") + "/")


def is_reported(difference: Difference, rows: Iterable[Row], now: Comparison) -> bool:
    reasons = REASONS.get(difference.kind, {"MetadataDropped", "Refused"})
    # A directory that only one end has is named by the rows for its contents. A marker is an object of its own.
    is_directory = difference.path.endswith("/") and difference.kind in REASONS and not now.is_between_buckets
    directory = as_reported(difference.path) if is_directory else None
    return any(
        row.reason in reasons and (covers(row, difference.path) or (directory and row.path.startswith(directory)))
        for row in rows
    )


def files(entries: Entries) -> Entries:
    return {path: entry for path, entry in entries.items() if entry.kind != "directory"}


@dataclass
class Pass:
    """A pass of a sync, follower, rule or cutover that has ended, and the places as the judges find them now."""

    pair: Pair
    # `sync`, `follower`, `rule` or `cutover`.
    command: str
    options: Options
    outcome: Outcome
    # The paths that a writer has added during the command.
    written: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.has_switched = self.command == "cutover" and self.outcome.ok
        self.before = self.pair.target_entries
        self.now = Comparison(self.pair.source, self.pair.target, self.options.selection)
        self.limits = {difference: limit_of(self._case(difference)) for difference in self.now.differences}
        self.differences = [difference for difference, limit in self.limits.items() if not limit]
        self.wanted = {path: entry for path, entry in self.now.source.items() if path in self.now.selected}
        # Whether the pass has gone through all entries, so that its report must be whole.
        self.has_finished = self.outcome.ok or self.outcome.reason == "Incomplete"

    def _case(self, difference: Difference) -> Case:
        path = difference.path
        copy = self.now.target.get(path)
        is_earlier = copy is not None and self.pair.earlier_stamps.get(path) == copy.stamp
        is_foreign = copy is not None and self.pair.foreign_stamps.get(path) == (copy.stamp, copy.body)
        return Case(
            difference,
            self.now.source.get(path),
            copy,
            is_retagged=path in self.pair.retagged and not self.options.has("--read-source"),
            is_racing=path in self.written and not self.has_switched,
            is_of_earlier_release=is_earlier and not self.now.to_folder and not self.options.has("--read-source"),
            is_taken_over=is_foreign and not self.now.to_folder,
            is_in_folder=self.now.to_folder,
            has_directory=f"{path}/" in self.now.target and clashes(path, self.now.source),
        )

    def of_kind(self, *kinds: str) -> list[Difference]:
        return [difference for difference in self.differences if difference.kind in kinds]

    def violations(self) -> list[ViolationError]:
        checks = [self._check_bounds, self._check_removals, self._check_modes, self._check_exit, self._check_data]
        if self.has_finished:
            checks += [
                self._check_report,
                self._check_copied,
                self._check_mirror,
                self._check_rows,
                self._check_account,
            ]
        return [violation for check in checks for violation in check()]

    def remember(self) -> None:
        """Makes this the state with which the next pass is compared."""
        pair = self.pair
        target = pair.target_entries = self.now.target
        pair.foreign = {path: entry for path, entry in pair.foreign.items() if path in target}
        pair.tally.add("results", f"{self.command}: {self._verdict()}")
        if self.has_finished:
            pair.is_touched = False
            lacking = {difference.path for difference in self.now.differences if difference.kind in REASONS}
            equal = {path: target[path] for path in self.wanted.keys() & target.keys() - lacking}
            pair.foreign = {path: entry for path, entry in pair.foreign.items() if path not in equal}
            pair.extra = {difference.path for difference in self.of_kind("extra")}
            unsettled = {one.path for one in self.now.differences} | {row.path for row in self.outcome.rows}
            pair.retagged &= unsettled | self.now.source.keys() - self.now.selected
            pair.tally.add("differences in a report", *(difference.kind for difference in self.differences))
            pair.tally.add("documented limits", *(limit for limit in self.limits.values() if limit))
            verified = {path: entry for path, entry in equal.items() if is_verified(path, self.now)}
            pair.copied = verified if self.outcome.ok and not self.written else None
        elif self.outcome.reason:
            pair.copied = None

    def _verdict(self) -> str:
        if not self.outcome.ok:
            return self.outcome.reason or "refused"
        return "with a reservation" if self._has_reservation() else "without a reservation"

    def _has_reservation(self) -> bool:
        if self.command == "rule":
            return bool(re.search("except|left out|without some", self.outcome.message))
        return not BARE_VERDICT.search(self.outcome.message)

    def _check_report(self) -> Violations:
        said = f"the result says: {self.outcome.message}"
        for kind in sorted({difference.kind for difference in self.differences}):
            unreported = [one for one in self.of_kind(kind) if not is_reported(one, self.outcome.rows, self.now)]
            yield from broken(f"every difference is in the report ({kind})", unreported, said)
        if self.outcome.ok and self.command != "cutover":
            listed = self.pair.listed_in_sql()
            reported = [one for one in self.differences if is_reported(one, self.outcome.rows, self.now)]
            yield from broken(
                "SQL lists the report", [one for one in reported if not is_reported(one, listed, self.now)]
            )
        if self.outcome.ok and not self._has_reservation():
            # A rule says only that its copy has the version, and not that it has nothing else.
            denied = [one for one in self.differences if self.command != "rule" or one.kind != "extra"]
            yield from broken("a result without a reservation means no difference", denied, said)
        if self.has_switched and not self.options.has("--allow-left-out"):
            yield from broken("a cutover leaves nothing behind unasked", self.of_kind("missing", "contents"), said)

    def _check_rows(self) -> Violations:
        def is_true(row: Row) -> bool:
            if row.reason in ONLY_AT_TARGET:
                return any(covers(row, path) for path in self.now.target)
            copy = self.now.target.get(row.path)
            # The attributes of an object that was taken over are reported without being compared.
            if copy and self.pair.foreign_stamps.get(row.path) == (copy.stamp, copy.body):
                return True
            # No listing shows that the source has lost the tags which the target has refused.
            if row.reason == "MetadataDropped" and row.path in self.pair.retagged:
                return True
            if row.reason in ("MetadataDropped", "Unsupported"):
                # A directory that could not be entered is reported even if the filter selects nothing in it.
                absent = self.now.source.keys() - self.now.target.keys() if row.reason == "Unsupported" else set()
                # rsync names all but one of a file's names.
                linked = {path for path, entry in self.wanted.items() if entry.has_other_names}
                return any(covers(row, path) for path in absent | linked | {one.path for one in self.now.differences})
            return True

        yield from broken("a row ends when its entry is mended", [row for row in self.outcome.rows if not is_true(row)])

    def _check_account(self) -> Violations:
        # A writer's files may have come before or after the listing.
        if self.written and not self.has_switched:
            return
        account = self.outcome.status.get("account", {})

        def total(*classes: str) -> int:
            return sum(account.get(name, 0) for name in classes)

        # A marker that has become a directory is no entry.
        source = set(self.now.counted(self.wanted))
        source -= {difference.path for difference, limit in self.limits.items() if limit == HADOOP_MARKER}
        lacking = {difference.path for difference in self.of_kind("missing", "contents")} & source
        # What lies in a directory that could not be made has failed, even if the target has it from an earlier pass.
        lacking |= {row.path for row in self.outcome.rows if row.reason == "Refused"} & source
        # A directory that could not be read or made is one entry. It stands for those in it that have no row.
        named = {row.path.removesuffix("/") for row in self.outcome.rows if row.reason in NOT_COPIED}
        directories = {path for entry in self.now.source for path in parents(f"{entry}.")} - source
        rows = Counter(row.path for row in self.outcome.rows if row.reason in NOT_COPIED)
        # An object beside such a directory has a row of the same name.
        is_own_row = {path: path[:-1] not in source or rows[path[:-1]] > 1 for path in directories}
        directories = {path for path in directories if as_reported(path[:-1]) in named and is_own_row[path]}
        unnamed = {path for path in lacking if as_reported(path).removesuffix("/") not in named}
        inside = {path for path in unnamed if path.startswith(tuple(directories))}
        # Between buckets, the marker of such a directory is an entry beside it.
        refused = {f"{row.path}/" for row in self.outcome.rows if row.reason == "Refused"}
        directories |= {f"{path}." for path in refused & source if path[:-1] not in source}
        source = source - inside | directories
        lacking = lacking - inside | directories
        expected = {
            ("source",): len(source),
            ("target",): len(self.now.counted(self.now.target)),
            ("equal", "copied"): len(source) - len(lacking),
            ("leftOut", "failed"): len(lacking),
        }
        wrong = [
            f"{' + '.join(names)} should be {count}" for names, count in expected.items() if total(*names) != count
        ]
        yield from broken("the account adds up to the listings", wrong, f"it is {account}")

    def _may_lack(self, path: str) -> bool:
        pair = self.pair
        keeps_outer_links = not pair.layout.named
        if self.now.cannot_be_copied(path, pair.target, keeps_outer_links):
            return True
        if pair.target_server and path.endswith(tuple(pair.target_server.refused_keys)):
            return True
        below = [other for other in self.now.source if other != path and other.startswith(path)]
        if path.endswith("/") and below and not self.now.to_folder and all(map(self._may_lack, below)):
            return True
        # Something is in the way that the pass may not remove (docs/semantics/sync.md, "foreign-files").
        removes_all = self.options.has("--delete-foreign") and not self.options.has("--no-delete")
        staying = {
            other: entry
            for other, entry in self.now.target.items()
            if other not in self.now.selected
            or self.options.has("--no-delete")
            or (other in pair.foreign and (not removes_all or survives_a_mirror(other, entry)))
        }
        return clashes(path, staying)

    def _is_blocked(self) -> bool:
        """Whether an entry has rightly failed, even if no file is missing.

        With `--include '*/'` a directory is made even if no file in it is selected, and a key fails beside a kept
        directory even if the target has it.
        """
        refused = {row.path for row in self.outcome.rows if row.reason == "Refused"}
        return any(as_reported(path).removesuffix("/") in refused and self._may_lack(path) for path in self.wanted)

    def _check_copied(self) -> Violations:
        lacking = [one for one in self.of_kind("missing", "contents") if not self._may_lack(one.path)]
        has_failure = len(lacking) < len(self.of_kind("missing", "contents")) or self._is_blocked()
        if self.outcome.reason == "Incomplete" and has_failure:
            # One failure holds all removals back, and so also the files that are to take the place of removed ones.
            lacking = [one for one in lacking if not clashes(one.path, self.now.target)]
        links = [one for one in lacking if self.now.source[one.path].kind == "link"]
        keys = [one for one in lacking if one not in links and self.now.is_between_buckets]
        yield from broken("a link is copied as a link", links)
        yield from broken("every key moves between buckets", keys)
        yield from broken("all that the target can hold is copied", [one for one in lacking if one not in links + keys])
        if not self.now.to_folder:
            refuses_tags = bool(self.pair.target_server and self.pair.target_server.refuses_tags)
            lost = [
                one
                for one in self.of_kind("attribute")
                if one.detail != "WebsiteRedirectLocation"
                and not (refuses_tags and one.detail.startswith("tag:"))
                and not self._may_lack(one.path)
                and one.path not in self.pair.foreign_stamps
            ]
            yield from broken("attributes move between buckets", lost)

    def _check_mirror(self) -> Violations:
        if not self.outcome.ok or self.options.has("--no-delete"):
            return
        is_mirror = self.options.has("--delete-foreign")
        staying = [path for path in self.now.target if path not in self.now.selected]
        staying += [
            path for path, entry in self.pair.foreign.items() if not is_mirror or survives_a_mirror(path, entry)
        ]
        if self.command == "rule":
            # It runs no pass while its copy has the version, so what --no-delete has kept stays until then.
            staying += self.pair.extra
        # What the target has at the path of an entry that is left out stays there.
        left_out = {difference.path.removesuffix("/") for difference in self.of_kind("missing", "contents")}

        def may_stay(path: str) -> bool:
            holds_one = path.endswith("/") and any(other.startswith(path) for other in staying)
            names = {name.removesuffix("/") for name in [*parents(path), path]}
            return path in staying or holds_one or bool(names & left_out)

        rule = "--delete-foreign makes a true mirror" if is_mirror else "what has left the source leaves the copy"
        yield from broken(rule, [one for one in self.of_kind("extra") if not may_stay(one.path)])

    def _removed(self) -> list[str]:
        return [path for path in files(self.before) if path not in self.now.target]

    def _check_removals(self) -> Violations:
        # An entry that gives way to one of the source is replaced, and not removed.
        removed = [path for path in self._removed() if path not in self.wanted and not clashes(path, self.wanted)]
        if self.options.has("--no-delete"):
            yield from broken("--no-delete removes nothing", removed)
        if not self.options.has("--delete-foreign"):
            yield from broken("other tools' files stay", [path for path in removed if path in self.pair.foreign])
        contents = [entry.contents for entry in self.wanted.values()]
        gone = [path for path in removed if self.before[path].contents not in contents]
        limit = self.options.max_delete
        if limit is not None and len(gone) > limit:
            yield from broken("--max-delete limits the removals", gone)

    def _check_bounds(self) -> Violations:
        pair = self.pair
        target = self.now.target
        yield from broken("the source does not change", changed(pair.source_entries, self.now.source))
        yield from broken("nothing is written through a link", changed(pair.outside_entries, pair.outside.read()))
        yield from broken("nothing is read through a link", [path for path in target if target[path].body == SECRET])
        excluded = [path for path in changed(files(self.before), files(target)) if path in target]
        yield from broken("a filter selects what rsync selects", [it for it in excluded if it not in self.now.selected])
        removed = self._removed()
        selected = self.now.select(removed)
        # A rule keeps versions, so its copy loses the files of Fluvial that the filter has come to exclude.
        staying = [path for path in removed if self.command != "rule" or path in pair.foreign]
        yield from broken("excluded files stay at the target", [path for path in staying if path not in selected])

    def _check_modes(self) -> Violations:
        if self.now.from_folder or not self.now.to_folder:
            return
        existing = []
        new = []
        for path, copy in self.now.target.items():
            old = self.before.get(path)
            note = f"{path} has {copy.mode or 0:o}"
            if old and old.kind == copy.kind:
                existing += [f"{note}, and had {old.mode or 0:o}"] * (old.mode != copy.mode)
            elif not any(entry.contents == copy.contents and entry.mode == copy.mode for entry in self.before.values()):
                new += [note] * (copy.mode != (0o777 if copy.kind == "directory" else 0o666) & ~self.pair.umask)
        yield from broken("a mode that no source stated changes no existing entry", existing)
        if self.has_finished:
            yield from broken("a mode that no source stated obeys the umask", new, f"it is {self.pair.umask:03o}")

    def _check_exit(self) -> Violations:
        outcome = self.outcome
        if outcome.ok:
            if self.options.filter and files(self.now.source) and not files(self.wanted):
                yield ViolationError("a filter that selects nothing fails", outcome.message)
        elif not self._has_cause():
            yield ViolationError(f"a command fails only with a cause ({outcome.reason or 'refused'})", outcome.message)

    def _check_data(self) -> Violations:
        outcome = self.outcome
        lacking = self.of_kind("missing", "contents")
        entries = {one: self.now.source[one.path] for one in lacking if one.path in self.now.source}
        if outcome.exit_status == 0 and not self.options.has("--allow-left-out"):
            with_data = [one for one, entry in entries.items() if entry.body]
            yield from broken("exit status 0 means that no data is missing", with_data, outcome.message)
        # A directory whose name is not UTF-8 is not listed, so it may have data even if the filter selects none.
        is_unlisted = any(path.endswith("/") and not is_text(path) for path in self.now.source)
        has_cause = is_unlisted or any(
            entry.kind not in ("fifo", "socket") or not is_text(one.path) for one, entry in entries.items()
        )
        # A rule protects only what a version can hold, even if an earlier sync has copied more.
        has_cause |= self.command == "rule" and "no version can hold" in outcome.message
        if outcome.exit_status == LEFT_OUT and not has_cause and not self.written:
            yield ViolationError("exit status 3 means that more than fifos and sockets is missing", outcome.message)

    def _has_cause(self) -> bool:
        options = self.options
        lacking = self.of_kind("missing", "contents")
        if not files(self.wanted) or all(map(self._may_lack, files(self.wanted))):
            return True
        at_target = self.now.counted(self.now.target)
        extra = [path for path in at_target if path in self.now.selected and path not in self.wanted]
        # A file also goes if the target cannot hold it beside a new directory of its name.
        extra += [path for path in files(self.now.target) if path in self.wanted and self._may_lack(path)]
        if self.command == "rule" and (extra or lacking) and "if it is damage" in self.outcome.message:
            return True
        if self.command == "rule" and self.pair.extra and "a rule would remove that for good" in self.outcome.message:
            return True
        # A directory whose name is not UTF-8 is not listed, so it is unknown whether a filter selects anything in it.
        is_unlisted = any(path.endswith("/") and not is_text(path) for path in self.now.source)
        causes = {
            "": options.selection.is_ambiguous or (self.command == "rule" and bool(self.pair.foreign)),
            "Incomplete": bool(lacking) or self._is_blocked() or not all(map(fits_a_folder, self.wanted)),
            "LeftOut": (bool(lacking) or is_unlisted) and not options.has("--allow-left-out"),
            "TooManyDeletions": len(extra) > (options.max_delete or 0) and not options.has("--no-delete"),
            "ForeignFiles": options.has("--keep-foreign") and bool(self.pair.foreign),
            "SourceChanging": bool(self.written),
        }
        return causes.get(self.outcome.reason, False)


def changed(old: Entries, new: Entries) -> list[str]:
    return sorted(path for path in old.keys() | new.keys() if old.get(path) != new.get(path))


def changed_modes(old: Entries, new: Entries) -> list[str]:
    """The paths in both that have other permission bits."""
    return sorted(path for path in old.keys() & new.keys() if ((old[path].mode or 0) ^ (new[path].mode or 0)) & 0o777)


def changed_contents(old: Entries, new: Entries) -> list[str]:
    """The paths that were added or removed, or have other contents."""
    contents = [{path: entry.contents for path, entry in entries.items()} for entries in (old, new)]
    return sorted({path for path, _ in contents[0].items() ^ contents[1].items()})
