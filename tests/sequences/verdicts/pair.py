"""A source, its target and a fleet, with what the test has done to them and the commands that name them."""

import json
import socket
import uuid
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ..fleet import PATIENCE, Fleet, Result
from ..s3 import Minio
from .judges import FILTERS, Filter
from .places import Entries, Entry, Folder, Place, Prefix
from .plain_s3 import PlainS3
from .tally import Tally

SECRET = b"This file lies outside the source and the target.\n"
DATASET = "data"
STORAGE = "new"
# The exit status of a command that has done its work, but has left out data.
LEFT_OUT = 3
WAIT = ("--wait", f"--timeout={PATIENCE}s")


@dataclass(frozen=True)
class Options:
    """The flags of a command that copies."""

    # A name in `FILTERS`, and other flags with spaces between them.
    filter: str = ""
    flags: str = ""

    def has(self, flag: str) -> bool:
        return flag in self.flags.split()

    @property
    def selection(self) -> Filter:
        return FILTERS[self.filter]

    @property
    def max_delete(self) -> int | None:
        return next((int(flag.partition("=")[2]) for flag in self.flags.split() if "--max-delete=" in flag), None)


@dataclass(frozen=True)
class Row:
    path: str
    reason: str
    message: str = ""


@dataclass
class Outcome:
    """What Fluvial says about a command."""

    ok: bool
    message: str
    # Empty if no operation was created.
    reason: str = ""
    rows: list[Row] = field(default_factory=list)
    status: dict[str, Any] = field(default_factory=dict)
    # None if no command has waited for the pass.
    exit_status: int | None = None


@dataclass(frozen=True)
class Layout:
    # `folder`, `minio` or `plain`.
    source: str = "folder"
    target: str = "folder"
    # Whether commands name a dataset and a Storage, in place of folders and URIs, and that dataset's filter.
    named: bool = False
    dataset_filter: str = ""
    # Whether the places are whole buckets, and the copy fills its Storage.
    whole: bool = False
    # Whether two buckets of the same kind are on one server.
    one_server: bool = False
    umask: str = "022"


class Pair:
    def __init__(self, layout: Layout, program: Path, directory: Path, servers: Sequence[Minio], tally: Tally) -> None:
        self.layout = layout
        self.tally = tally
        self.umask = int(layout.umask, 8)
        self.fleet = Fleet(program, directory / "fleet", None, self.umask)
        # The proxy is a port that refuses connections, so a command that loses its endpoint reaches no real cloud.
        self._proxy = socket.socket()
        self._proxy.bind(("127.0.0.1", 0))
        self.fleet.env["HTTPS_PROXY"] = f"http://127.0.0.1:{self._proxy.getsockname()[1]}"
        self.plain = [PlainS3(), PlainS3()]
        self.outside = Folder(directory / "outside", directory)
        self.outside.write("secret", Entry("file", SECRET, 0o600))
        self.outside_entries = self.outside.read()

        def place(store: str, side: str, server: int, name: str) -> Place:
            if store == "folder":
                return Folder(directory / side / name, directory)
            bucket = f"{side}-{uuid.uuid4().hex[:12]}"
            prefix = "" if layout.whole else f"{name}/"
            return Prefix(servers[server] if store == "minio" else self.plain[server], bucket, prefix)

        self.source = place(layout.source, "old", 0, DATASET)
        self.target = place(layout.target, "new", 0 if layout.one_server else 1, "copy")
        if isinstance(self.source, Folder):
            self.source.root.mkdir()
        # The source as the test has left it, and the target as it was last seen.
        self.source_entries: Entries = {}
        self.target_entries: Entries = {}
        # What the test has written to the target, while it is not part of the copy, and the stamps of all such writes.
        self.foreign: Entries = {}
        self.foreign_stamps: dict[str, tuple[str, bytes]] = {}
        # The stamps of what an earlier release has written.
        self.earlier_stamps: dict[str, str] = {}
        self.retagged: set[str] = set()
        # What only the target had after the last pass.
        self.extra: set[str] = set()
        # What syncs have replaced or removed at the target, until the test has asked for it.
        self.taken: list[tuple[str, Entry]] = []
        # What the last pass has copied, if it was complete.
        self.copied: Entries | None = None
        # The source at the cutover.
        self.cut_over: Entries | None = None
        self.has_server_side_copies = False
        # Whether somebody has written to the target since the last pass, and the time of the account before the rule.
        self.is_touched = False
        self.counted_before_rule: object = None
        self.has_changed_keys_under_rule = False
        # The name and options of the running follower, and the options of the rule.
        self.follower: tuple[str, Options] | None = None
        self.rule: Options | None = None
        self.has_started = False
        self.edited_at = 0.0
        self._operations = 0

    def close(self) -> None:
        self.fleet.stop()
        self._proxy.close()
        for store in self.plain:
            store.close()
        for place in (self.source, self.target):
            if isinstance(place, Prefix):
                place.discard()

    @property
    def is_followed(self) -> bool:
        return bool(self.follower or self.rule)

    @property
    def target_server(self) -> PlainS3 | None:
        server = self.target.server if isinstance(self.target, Prefix) else None
        return server if isinstance(server, PlainS3) else None

    def start(self) -> None:
        """Starts the fleet for the first command, and creates the dataset and the Storage."""
        if self.has_started:
            return
        self.has_started = True
        self.fleet.start()
        if self.layout.named:
            uri = self.target.uri if self.layout.whole else self.target.uri.rpartition("/")[0]
            if isinstance(self.target, Folder):
                Path(uri).mkdir(exist_ok=True)
            self.fleet.must("storage", "create", STORAGE, "--cluster=a", f"--uri={uri}", *self.target.options())
            flags = [*self.source.options(), *FILTERS[self.layout.dataset_filter].flags]
            if isinstance(self.source, Folder):
                # Without it, a special file or a link to the outside fails the scan.
                flags.append("--option=skip_unsupported=true")
            self.fleet.must("dataset", "create", DATASET, f"--source={self.source.uri}", *flags, *WAIT)

    def new_name(self) -> str:
        self._operations += 1
        return f"step-{self._operations}"

    def access(self) -> list[str]:
        return self.source.options("source.") + self.target.options("target.")

    def ends(self, options: Options) -> list[str]:
        """The arguments of a command that copies."""
        if self.layout.named:
            path = "/" if self.layout.whole else "copy"
            return [DATASET, f"--to={STORAGE}", f"--path={path}", *options.flags.split()]
        locations = [self.source.uri, f"--to={self.target.uri}", *self.access()]
        return [*locations, *options.selection.flags, *options.flags.split()]

    def status(self, name: str) -> dict[str, Any] | None:
        """The status of an operation, if it exists."""
        result = self.fleet.run("get", "datamigrate", name, "--output=json")
        return json.loads(result.output).get("status", {}) if result.ok else None

    def report(self, name: str) -> list[Row]:
        rows = json.loads(self.fleet.must("op", "report", name, "--output=json"))
        return [Row(row["path"], row["reason"], row["message"]) for row in rows]

    def query(self, sql: str) -> list[dict[str, Any]]:
        """A program without the table has no rows, which breaks a rule and does not end the run."""
        result = self.fleet.run("query", "--output=json", sql)
        return list(json.loads(result.output)) if result.ok else []

    def listed_in_sql(self) -> list[Row]:
        return [Row(row["path"], row["reason"]) for row in self.query("select path, reason from copy_entries")]

    def outcome(self, name: str, result: Result | None = None) -> Outcome:
        """Without a result, it is that of the last pass of an operation that goes on."""
        status = self.status(name)
        if status is None:
            return Outcome(False, result.said if result else f"there is no operation {name}")
        exit_status = result.exit_status if result else None
        ok = result.ok or exit_status == LEFT_OUT if result else not status.get("follow", {}).get("failures")
        reason = status.get("reason", "Unknown")
        return Outcome(ok, status.get("message", ""), reason, self.report(name), status, exit_status)
