"""What Fluvial need not do or mention, because the manual says so. There are no other exceptions."""

from collections.abc import Callable
from dataclasses import dataclass

from .judges import Comparison, Difference
from .places import Entry, is_text

DIRECTORY_TYPE = "application/x-directory"
HADOOP_MARKER = "Hadoop's marker becomes a directory"


def is_hadoop_marker(entry: Entry) -> bool:
    return not entry.body and entry.attributes.get("ContentType") == DIRECTORY_TYPE


@dataclass(frozen=True)
class Case:
    difference: Difference
    original: Entry | None
    copy: Entry | None
    # Nothing but the object's tags has changed since it was copied, and no pass has run with `--read-source` since.
    is_retagged: bool
    # The writer added the file during the command, and no cutover has switched.
    is_racing: bool
    # An earlier release wrote the object, and no pass has written it since.
    is_of_earlier_release: bool
    # Another tool wrote the object at the target, and Fluvial has not written it since.
    is_taken_over: bool
    is_in_folder: bool
    # Both ends have a directory of this name.
    has_directory: bool

    def differs_in(self, *kinds: str) -> bool:
        return self.difference.kind in kinds

    def is_only_setuid(self) -> bool:
        original = self.original and self.original.mode
        return bool(original and self.copy and self.copy.mode == original & ~0o6000 and self.copy.kind == "file")

    def is_marker_by_type(self) -> bool:
        return bool(self.original and is_hadoop_marker(self.original) and self.is_in_folder and self.has_directory)


LIMITS: dict[str, Callable[[Case], bool]] = {
    # docs/reference/backends.md, "What a copy keeps"
    "times of directories and links": lambda case: (
        case.differs_in("time") and case.original is not None and case.original.kind != "file"
    ),
    "setuid and setgid": lambda case: case.differs_in("mode") and case.is_only_setuid(),
    "classes without --keep-locks": lambda case: case.difference.detail == "StorageClass",
    # docs/semantics/accounts.md, "Limits", and the comments in tests/tests/copies/sync/accounts.rs
    "losses of an earlier release": lambda case: (
        case.differs_in("attribute", "mode", "time") and case.is_of_earlier_release
    ),
    "a folder keeps no attributes": lambda case: case.differs_in("attribute") and case.is_in_folder,
    # docs/semantics/sync.md, "Passes"
    "time of an object that was taken over": lambda case: case.differs_in("time") and case.is_taken_over,
    "only the tags have changed": lambda case: case.difference.detail.startswith("tag:") and case.is_retagged,
    # The comment on the test of these sequences, in tests/tests/copies/sequences.rs
    HADOOP_MARKER: lambda case: case.differs_in("missing") and case.is_marker_by_type(),
    # docs/semantics/migrations.md, "source-changed"
    "written during the pass": lambda case: case.differs_in("missing") and case.is_racing,
}


def limit_of(case: Case) -> str | None:
    return next((name for name, applies in LIMITS.items() if applies(case)), None)


def survives_a_mirror(path: str, entry: Entry) -> bool:
    """What `--delete-foreign` reports in place of removing it (see cli/tests/first_hour/manual.rs)."""
    return not is_text(path if entry.kind == "directory" else path.rpartition("/")[0])


def is_verified(path: str, now: Comparison) -> bool:
    """Whether the verification of a copy checks this entry (docs/semantics/sync.md, "Keys between buckets")."""
    return not now.is_key_without_file(path)
