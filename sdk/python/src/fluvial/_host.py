"""What this machine has: its identity as agents report it, and mounted datasets."""

import json
import os
import re
from pathlib import Path
from typing import NamedTuple

JOB_MOUNTS = "/run/fluvial/processes/"
# The variable that tells a process step which version it has at which mount path, in JSON.
VERSIONS = "FLUVIAL_VERSIONS"


class MountPoint(NamedTuple):
    directory: Path
    subtree: str
    fs_type: str
    source: str


def machine() -> str:
    """Equal for processes that see the same mounts. Empty where there is no /proc."""
    try:
        return f"{Path('/proc/sys/kernel/random/boot_id').read_text().strip()} {os.readlink('/proc/self/ns/mnt')}"
    except OSError:
        return ""


def _mount_table() -> str:
    try:
        return os.fsdecode(Path("/proc/self/mountinfo").read_bytes())
    except OSError:
        return ""


def is_mounted(uid: str) -> bool:
    """Whether the DatasetMount with this uid is in the mount table."""
    return re.search(rf" - fuse\.fluvial \S+@{re.escape(uid)} ", _mount_table()) is not None


def is_occupied_by(uid: str) -> bool:
    """Whether that mount, or the guard that stands in while it is away, holds its directory."""
    return f"@{uid} " in _mount_table()


def is_job_mount(directory: str | Path) -> bool:
    """Such a mount is private to a process step, and ends with it."""
    return str(directory).startswith(JOB_MOUNTS)


def mount_points() -> list[MountPoint]:
    found = {}
    for line in filter(None, _mount_table().split("\n")):
        fields = [re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), field) for field in line.split(" ")]
        rest = fields.index("-", 6)
        # A later mount hides an earlier one.
        found[fields[4]] = MountPoint(Path(fields[4]), fields[3], fields[rest + 1], fields[rest + 2])
    return list(found.values())


def _usable_mount_points() -> list[MountPoint]:
    return [mount for mount in mount_points() if not is_job_mount(mount.directory)]


def dataset_mounts(namespace: str, name: str) -> dict[Path, str]:
    """Where a whole dataset of this name is mounted, in any fleet, with the ID of each mount."""
    prefix = f"{namespace}/{name}@"
    return {
        mount.directory: mount.source.removeprefix(prefix)
        for mount in _usable_mount_points()
        if mount.fs_type == "fuse.fluvial" and mount.subtree == "/" and mount.source.startswith(prefix)
    }


def socket_mount(dataset_uid: str) -> Path | None:
    """A mount or volume of a dataset whose engine serves objects: the directory with its socket."""
    return next((one.directory for one in _usable_mount_points() if f"/{dataset_uid}/mount" in one.subtree), None)


def volume(namespace: str, name: str, ref: str | None = None) -> Path | None:
    """The volume of `NAME` or `NAME@REF`, if this is a pod or a process step. The hub has no object for it."""
    if "FLUVIAL_RESULT" in os.environ:
        # All of a step's inputs stay at one version, so only the step can say which were asked for by one.
        asked = {Path(path).resolve(): one for path, one in json.loads(os.environ.get(VERSIONS, "{}")).items()}
        found = [path for path in dataset_mounts(namespace, name) if asked.get(path) == ref]
        found.sort(key=lambda path: path == Path(os.environ.get("FLUVIAL_DATA", "/data")))
    elif "KUBERNETES_SERVICE_HOST" in os.environ:
        # The ID of a volume that stays at a version is `REF@ID`.
        found = [path for path, uid in dataset_mounts(namespace, name).items() if uid.rpartition("@")[0] == (ref or "")]
    else:
        return None
    return found[-1] if found else None
