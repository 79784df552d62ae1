"""The steps, and the run of one sequence. Any step may be left out, so each checks that it applies."""

import calendar
import json
import re
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from ..fleet import PATIENCE
from ..locations.model import Printable
from ..processes import SetupError, interrupted
from ..run import Record, Run
from ..s3 import Minio
from ..steps.base import NotApplicableError, require
from ..world import ViolationError
from . import earlier, entries, mishaps
from .judges import FILTERS, Comparison, Difference, select
from .limits import is_hadoop_marker
from .oracle import Pass, as_reported, broken, changed, changed_contents, changed_modes, covers, files, is_reported
from .pair import DATASET, LEFT_OUT, STORAGE, WAIT, Layout, Options, Outcome, Pair, Row
from .places import Entries, Folder, Place, clashes, fits_a_folder, is_text
from .tally import Tally

# How long a follower may take to catch up with a few small files.
FOLLOWER_SECONDS = 30


@dataclass
class Session:
    runner: Runner
    directory: Path
    started: Pair | None = None
    violations: list[ViolationError] = field(default_factory=list)

    @property
    def pair(self) -> Pair:
        if not self.started:
            raise NotApplicableError
        return self.started

    def check(self, violations: Iterable[ViolationError]) -> None:
        for violation in violations:
            self.runner.tally.add("broken rules", violation.rule)
            self.violations.append(violation)

    def judge(self, ended: Pass) -> str:
        """Checks a pass, and returns its error if it has failed."""
        self.check(ended.violations())
        self.check(earlier.violations(ended))
        ended.remember()
        return "" if ended.outcome.ok else ended.outcome.message

    def ready_to_copy(self, options: Options) -> tuple[Pair, Options]:
        """Starts the fleet. The options that are returned have the filter that really applies."""
        pair = self.pair
        require(pair.cut_over is None and files(pair.source_entries))
        pair.start()
        options = Options(pair.layout.dataset_filter if pair.layout.named else options.filter, options.flags)
        pair.has_server_side_copies |= options.has("--server-side")
        pair.tally.add("filters", options.filter)
        pair.tally.add("flags", *(flag.partition("=")[0] for flag in options.flags.split()))
        return pair, options


class Step(Printable, ABC):
    @abstractmethod
    def run(self, session: Session) -> str | None:
        """Takes the step, and returns the error if a command has failed."""


@dataclass(frozen=True)
class Begin(Layout, Step):
    def run(self, session: Session) -> None:
        require(not session.started)
        runner = session.runner
        session.started = Pair(self, runner.program, session.directory, runner.servers, runner.tally)
        runner.tally.add("pairs", f"{self.source} to {self.target}, by {'name' if self.named else 'location'}")


@dataclass(frozen=True)
class Write(Step):
    """Adds or changes entries. The kinds are names in `entries.KINDS`, which also tell the end that is meant."""

    kinds: str
    seed: int

    def run(self, session: Session) -> None:
        pair = session.pair
        done = [kind for kind in self.kinds.split() if self._write(pair, kind)]
        pair.tally.add("entries and changes", *done)
        require(done)

    def _write(self, pair: Pair, name: str) -> bool:
        kind = entries.KINDS[name]
        is_at_target = name in entries.FOREIGN or name in entries.DAMAGE
        place = pair.target if is_at_target else pair.source
        if place.store not in kind.stores or (is_at_target and (pair.is_followed or pair.cut_over is not None)):
            return False
        # The plain server takes no uploads in parts.
        if name == "large-file" and pair.target.store == "plain":
            return False
        author = entries.Author(f"{self.seed} {name}", place, pair.outside.root, pair.source_entries)
        old = dict(author.entries)
        try:
            kind.make(author)
            applies = True
        except NotApplicableError:
            applies = False
        new = place.read()
        if is_at_target:
            written = {path: new[path] for path in changed_contents(old, new) if path in new}
            pair.target_entries = new
            pair.is_touched = True
            pair.foreign = {path: entry for path, entry in pair.foreign.items() if path in new} | written
            pair.foreign_stamps |= {path: (entry.stamp, entry.body) for path, entry in written.items()}
        else:
            pair.source_entries = new
            pair.edited_at = time.time()
            if pair.rule:
                pair.has_changed_keys_under_rule |= any(
                    _is_in_no_version(it, old | new, place) for it in changed(old, new)
                )
            pair.retagged -= set(changed_contents(old, new))
            pair.retagged |= {path for path in old if name in ("retag", "untag") and old[path] != new[path]}
        return applies


def _is_in_no_version(path: str, entries: Entries, place: Place) -> bool:
    if isinstance(place, Folder):
        return not is_text(path) or entries[path].kind in ("fifo", "socket")
    return path[-1] == "/" or not fits_a_folder(path) or clashes(path, entries)


@dataclass(frozen=True)
class Refuse(Step):
    """From now on, the target's server refuses tags, or the keys with this ending."""

    tags: bool = False
    ending: str = ""

    def run(self, session: Session) -> None:
        server = session.pair.target_server
        if not server:
            raise NotApplicableError
        server.refuses_tags |= self.tags
        server.refused_keys.update(self.ending.split())


@dataclass(frozen=True)
class Sync(Options, Step):
    # One of those in `mishaps`, and how far the pass has come by then.
    mishap: str = ""
    moment: int = 0

    def run(self, session: Session) -> str:
        require(not session.pair.is_followed)
        pair, options = session.ready_to_copy(self)
        name = pair.new_name()
        words = ["sync", *pair.ends(options), f"--name={name}", *WAIT]
        result, written = mishaps.run(pair, words, name, self.mishap, self.moment)
        return session.judge(Pass(pair, "sync", options, pair.outcome(name, result), written))


@dataclass(frozen=True)
class Follow(Options, Step):
    def run(self, session: Session) -> str:
        require(not session.pair.is_followed)
        pair, options = session.ready_to_copy(self)
        name = pair.new_name()
        result = pair.fleet.run("sync", *pair.ends(options), f"--name={name}", "--follow", "--interval=1s", *WAIT)
        if pair.status(name) is None:
            return session.judge(Pass(pair, "follower", options, Outcome(False, result.said)))
        pair.follower = name, options
        return CatchUp().run(session)


@dataclass(frozen=True)
class CatchUp(Step):
    """Judges the follower. It has some time to satisfy the judges, unless it says that it has seen the last edit."""

    # The process to kill first, if any: `agent` or `hub`.
    kill: str = ""

    def run(self, session: Session) -> str:
        pair = session.pair
        if not pair.follower:
            raise NotApplicableError
        name, options = pair.follower
        if self.kill:
            (pair.fleet.hub if self.kill == "hub" else pair.fleet.agents["a"]).kill()
            pair.tally.add("mishaps", f"kill-{self.kill}, under a follower")
            pair.fleet.start_hub()
            pair.fleet.start_agent("a")
        deadline = time.monotonic() + FOLLOWER_SECONDS
        while True:
            outcome = self._between_passes(pair, name)
            ended = Pass(pair, "follower", options, outcome)
            synced = outcome.status["follow"].get("syncedTime", "1970-01-01T00:00:00")
            claims_all = calendar.timegm(time.strptime(synced[:19], "%Y-%m-%dT%H:%M:%S")) > pair.edited_at
            if not ended.violations() or time.monotonic() > deadline:
                return session.judge(ended)
            if claims_all:
                # The status and the report are two readings, and a pass may have ended between them.
                deadline = min(deadline, time.monotonic() + 1)
            time.sleep(1.5)

    def _between_passes(self, pair: Pair, name: str) -> Outcome:
        """While a pass runs, the status has no result."""
        deadline = time.monotonic() + PATIENCE
        while time.monotonic() < deadline and not interrupted.is_set():
            outcome = pair.outcome(name)
            if outcome.status.get("phase") != "Executing" and outcome.status.get("follow", {}).get("passes"):
                return outcome
            time.sleep(0.3)
        raise ViolationError("a follower ends its passes", pair.outcome(name).message)


@dataclass(frozen=True)
class Protect(Options, Step):
    """Creates a rule, or repeats its command, which waits until the copy is current."""

    def run(self, session: Session) -> str:
        layout = session.pair.layout
        require(not (session.pair.follower or layout.named or layout.whole))
        pair, options = session.ready_to_copy(session.pair.rule or self)
        counted_at = "select counted_at from copy_accounts"
        if not pair.rule:
            pair.counted_before_rule = pair.query(counted_at)
        result = pair.fleet.run("protect", *pair.ends(options), "--name=rule", *WAIT)
        # The rule may have deleted the operation that failed, but its error repeats the reason.
        is_met = result.exit_status in (0, LEFT_OUT)
        reason = "Incomplete" if not is_met and ": Incomplete: " in result.said else ""
        outcome = Outcome(is_met, result.said, reason, exit_status=result.exit_status)
        if pair.fleet.run("get", "copyrule", "rule").ok:
            pair.rule = options
            self._add_account(pair, outcome)
        # A rule makes no pass while its copy has the version (docs/semantics/accounts.md, "Limits").
        if is_met and pair.is_touched and pair.query(counted_at) == pair.counted_before_rule:
            pair.tally.add("results", "rule: no pass since the copy was changed")
            return ""
        # Such a change makes no version, so the account is old (docs/semantics/accounts.md, "Limits").
        if is_met and pair.has_changed_keys_under_rule:
            pair.tally.add("results", "rule: entries that no version has have changed")
            pair.target_entries = pair.target.read()
            pair.copied = None
            return ""
        return session.judge(Pass(pair, "rule", options, outcome))

    def _add_account(self, pair: Pair, outcome: Outcome) -> None:
        """A rule that finds its copy current runs no pass, so the account is that of the copy."""
        outcome.rows = pair.listed_in_sql()
        columns = 'at_source as source, at_target as target, equal, copied, left_out as "leftOut", failed'
        for account in pair.query(f"select {columns} from copy_accounts"):
            outcome.status = {"account": account}
        dataset = pair.fleet.get("copyrule", "rule")["spec"]["datasets"]["names"][0]
        for task in pair.fleet.get("dataset", dataset)["status"].get("protection", {}).get("tasks", []):
            try:
                last = pair.outcome(task["operation"])
            except SetupError:
                # A rule deletes its operations, and may do so between the readings of status and report.
                if pair.status(task["operation"]) is None:
                    continue
                raise
            if not outcome.ok and last.status.get("phase") == "Failed":
                outcome.reason = last.reason
                outcome.rows = last.rows
                outcome.status = last.status


@dataclass(frozen=True)
class Compare(Step):
    """`verify A B`, whose exit status is about the contents of files and links."""

    filter: str = ""
    allow_left_out: bool = False

    def run(self, session: Session) -> str:
        pair = session.pair
        require(pair.has_started and not pair.is_followed and pair.target_entries)
        selection = FILTERS[self.filter]
        flags = [*pair.access(), *selection.flags, *["--allow-left-out"] * self.allow_left_out, "--verbose"]
        result = pair.fleet.run("verify", pair.source.uri, pair.target.uri, *flags)
        now = Comparison(pair.source, pair.target, selection)
        differences = [one for one in now.differences if one.kind in ("missing", "contents", "extra")]
        # Directories are not compared, but between buckets a marker is an object.
        if not now.is_between_buckets:
            odd = [path for path in now.source if path.endswith("//") or not is_text(path)]
            markers = [
                path for path, entry in now.source.items() if is_hadoop_marker(entry) and clashes(path, now.source)
            ]
            compared = {*files(now.source), *files(now.target), *odd} - set(markers)
            differences = [one for one in differences if one.path in compared]
        lacking = [difference for difference in differences if difference.kind != "extra"]
        has_compared = re.search(r"^[\d,]+ equal, ", result.output.decode(), re.MULTILINE)
        is_empty = not files(now.source).keys() & now.selected
        if result.ok:
            allowed = [
                one for one in lacking if self.allow_left_out and now.cannot_be_copied(one.path, pair.target, True)
            ]
            unasked = [difference for difference in lacking if difference not in allowed]
            session.check(broken("a comparison fails if the target lacks a file", unasked, result.message))
        elif not (is_empty or (lacking if has_compared else selection.is_ambiguous)):
            session.check([ViolationError("a comparison of equal places succeeds", result.said)])
        if has_compared:
            rows = _printed_rows(result.output.decode(), differences)
            unnamed = [difference for difference in differences if not is_reported(difference, rows, now)]
            session.check(broken("a comparison names every difference", unnamed, result.message))
        pair.tally.add("results", f"comparison: {'equal' if result.ok else 'different'}")
        return "" if result.ok else result.message


def _printed_rows(output: str, differences: Iterable[Difference]) -> list[Row]:
    """The rows that are printed as `REASON PATH: MESSAGE` for these paths and their directories."""
    paths = {
        as_reported(one.path)[: end.start()] for one in differences for end in re.finditer("/|$", as_reported(one.path))
    }
    rows = []
    for path in paths:
        printed = re.escape(path.translate({ord("\n"): r"\n", ord("\t"): r"\t", ord("\r"): r"\r"}))
        rows += [Row(path, reason) for reason in re.findall(f"^(\\w+) +{printed}/?(?:: .*)?$", output, re.MULTILINE)]
    return rows


@dataclass(frozen=True)
class Verify(Step):
    """Verifies the copy against what the last pass has written."""

    def run(self, session: Session) -> str:
        pair = session.pair
        require(pair.copied and not pair.is_followed and pair.cut_over is None)
        copied = files(pair.copied or {})
        name = pair.new_name()
        copy = [DATASET, f"--storage={STORAGE}"] if pair.layout.named else [pair.target.uri, *pair.target.options()]
        outcome = pair.outcome(name, pair.fleet.run("verify", *copy, f"--name={name}", *WAIT))
        target = pair.target.read()
        damaged = [path for path in changed_contents(copied, target) if path in copied]
        # A verification need not check the keys that fit no folder, but may find one that really differs.
        unchecked = {row.path for row in outcome.rows if row.reason in ("Missing", "Different")} - copied.keys()
        # A marker that was all of its directory is reported as that directory.
        unchecked |= {f"{path}/" for path in unchecked}
        damaged += [path for path in changed_contents(pair.source_entries, target) if path in unchecked]
        # Files without digests are not read (docs/semantics/sync.md, "Copies by the store").
        require(not (damaged and pair.has_server_side_copies))
        return _check_verification(session, "a verification of a copy", outcome, damaged)


def _check_verification(session: Session, what: str, outcome: Outcome, changes: list[str]) -> str:
    if outcome.ok:
        session.check(broken(f"{what} fails after a change", changes, outcome.message))
    elif not changes:
        session.check([ViolationError(f"{what} succeeds if nothing has changed", outcome.message)])
    else:
        unnamed = [path for path in changes if not any(covers(row, path) for row in outcome.rows)]
        session.check(broken(f"{what} names every change", unnamed, outcome.message))
    session.pair.tally.add("results", f"{what}: {'equal' if outcome.ok else 'different'}")
    return "" if outcome.ok else outcome.message


@dataclass(frozen=True)
class Cutover(Options, Step):
    mishap: str = ""
    moment: int = 0

    def run(self, session: Session) -> str:
        require(session.pair.layout.named)
        pair, options = session.ready_to_copy(self)
        if pair.follower:
            CatchUp().run(session)
        name = pair.new_name()
        deadline = ["--deadline=1s"] * (self.mishap == "writer")
        words = ["cutover", *pair.ends(options), f"--name={name}", *deadline, *WAIT]
        result, written = mishaps.run(pair, words, name, self.mishap, self.moment)
        if result.ok:
            pair.cut_over = pair.source_entries
            pair.follower = None
        elif pair.follower:
            # It would go on with other options, while the judges take the target for the cutover's work.
            pair.fleet.must("op", "cancel", pair.follower[0])
            pair.fleet.run("op", "wait", pair.follower[0])
            pair.follower = None
        return session.judge(Pass(pair, "cutover", options, pair.outcome(name, result), written))


@dataclass(frozen=True)
class VerifyOldSource(Step):
    read_source: bool = False

    def run(self, session: Session) -> str:
        pair = session.pair
        require(pair.cut_over)
        name = pair.new_name()
        flags = ["--old-source", *["--read-source"] * self.read_source]
        outcome = pair.outcome(name, pair.fleet.run("verify", DATASET, *flags, f"--name={name}", *WAIT))
        states = [pair.cut_over or {}, pair.source.read()]
        selection = FILTERS[pair.layout.dataset_filter]
        changes = sorted(select(changed_contents(*states), selection.rules))
        if isinstance(pair.source, Folder):
            uncopied = changed_contents(states[0], pair.target_entries)
            modes = [path for path in changed_modes(*states) if path.endswith("/") or path not in uncopied]
            changes = sorted({*changes, *select(modes, selection.rules)})
        may_skip_directories = isinstance(pair.source, Folder) or selection.selects_files
        directories = [path for path in changes if path.endswith("/") and may_skip_directories]
        # Only a digest records the entries that the cutover has left out, so those that are gone cannot be named.
        left_out = changed_contents(states[0], pair.target_entries)
        unknown = {path for path in changes if path not in states[1] and path in left_out}
        if isinstance(pair.target, Folder):
            # In a folder, Hadoop's marker is its directory (see tests/tests/copies/sequences.rs).
            unknown |= {path for path in changes if path in states[1] and is_hadoop_marker(states[1][path])}
        changes = [path for path in changes if path not in directories and path not in unknown]
        require(changes or not unknown)
        # The manual leaves open whether a folder's directories count, and a filter for files selects no markers.
        require(changes or not directories)
        return _check_verification(session, "a verification of the old source", outcome, changes)


@dataclass(frozen=True)
class Upgrade(Step):
    """The earlier program makes a copy with a tagged version and a later one, and today's program continues it."""

    seed: int

    def run(self, session: Session) -> str:
        pair = session.pair
        program = session.runner.earlier
        if not program or pair.has_started:
            raise NotApplicableError
        pair.fleet.program = program
        pair.fleet.hub.command = [str(program), *pair.fleet.hub.command[1:]]
        _, options = session.ready_to_copy(Options())
        tagged = self._sync_with_earlier(pair, options)
        dataset = json.loads(pair.fleet.must("query", "--output=json", "select name from datasets"))[0]["name"]
        # A copy that fills its Storage keeps no earlier version.
        if tagged and not pair.layout.whole:
            pair.fleet.must("dataset", "tag", dataset, "earlier")
            Write("rewrite remove file", self.seed).run(session)
        else:
            tagged = {}
        copied = self._sync_with_earlier(pair, options)
        pair.earlier_stamps = {path: entry.stamp for path, entry in pair.target_entries.items()}
        pair.fleet.upgrade(session.runner.program)
        # Some stores have times in seconds, in which a second write must show.
        time.sleep(1)
        error = Sync().run(session)
        target = pair.target_entries
        # An object whose attributes the earlier program has lost may be written again to mend them.
        again = [path for path, old in copied.items() if target.get(path) == old and target[path].stamp != old.stamp]
        session.check(broken("a copy of the earlier program is not copied again", again))
        readable = [path for path, entry in tagged.items() if entry.kind == "file" and path.isprintable()]
        # All files that only the tag still has, and some of the others.
        paths = [path for path in readable if target.get(path) != tagged[path]] + readable[:3]
        reads = {path: pair.fleet.run("dataset", "cat", f"{dataset}@earlier:{path}") for path in paths}
        unread = [f"{path}: {read.message}" for path, read in reads.items() if read.output != tagged[path].body]
        session.check(broken("a tag of the earlier program reads", unread))
        pair.tally.add("upgrades", *["files not copied again"] * len(copied), *["tagged files read"] * len(reads))
        return error

    def _sync_with_earlier(self, pair: Pair, options: Options) -> Entries:
        """Returns the files that are equal at both ends, or none if the sync has failed. The judges are not asked."""
        name = pair.new_name()
        result = pair.fleet.run("sync", *pair.ends(options), f"--name={name}", *WAIT)
        if pair.status(name) is None:
            raise SetupError(f"the earlier program has refused the sync: {result.message}")
        ended = Pass(pair, "sync", options, pair.outcome(name, result))
        ended.remember()
        return files(pair.copied or {})


KINDS = {kind.__name__: kind for kind in Step.__subclasses__()}


@dataclass(frozen=True)
class Runner:
    program: Path
    earlier: Path | None
    servers: Sequence[Minio]
    tally: Tally
    keeps_going: bool

    def run(self, steps: Sequence[Step]) -> Run:
        run = Run(Path(tempfile.mkdtemp(prefix="sequence-")).resolve())
        session = Session(self, run.directory)
        try:
            with run.noting_failure():
                run.take(steps, lambda step: self._take(session, step))
                if session.violations:
                    raise session.violations[0]
        finally:
            if session.started:
                session.started.close()
        return run

    def _take(self, session: Session, step: Step) -> Record:
        started = time.monotonic()
        known = len(session.violations)
        try:
            error = step.run(session) or ""
        except NotApplicableError:
            return Record(step, "skipped")
        found = session.violations[known:]
        if found and not self.keeps_going:
            raise found[0]
        if found:
            return Record(step, "failed", "".join(f"\n    #   {_one_line(session, str(one))}" for one in found))
        return Record(step, "refused" if error else "done", _one_line(session, error), time.monotonic() - started)


def _one_line(session: Session, text: str) -> str:
    return " ".join(text.replace(str(session.directory), "").split())[:600]
