"""Finds this machine's identity, in the form that agents report, and the datasets that are mounted on it."""

import json
import os
import re
from pathlib import Path
from typing import NamedTuple

JOB_MOUNTS = "/run/fluvial/processes/"
# The environment variable that tells a process step, in JSON, which version is mounted at which path.
VERSIONS = "FLUVIAL_VERSIONS"


class MountPoint(NamedTuple):
    directory: Path
    subtree: str
    fs_type: str
    source: str


def machine() -> str:
    """An ID that is equal for processes that see the same mounts. Empty on systems without /proc."""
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
    """Whether the mount with this uid, or the placeholder that stands in for it, is in the mount table."""
    return f"@{uid} " in _mount_table()


def is_job_mount(directory: str | Path) -> bool:
    """Whether a directory is the mount of a process step. Such a mount is private to the step, and ends with it."""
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
    """The local directory with the Vineyard socket of a dataset, in a mount or a volume; `None` if there is none."""
    return next((one.directory for one in _usable_mount_points() if f"/{dataset_uid}/mount" in one.subtree), None)


def is_input_of_step(volume: Path) -> bool:
    """Whether this process is a step that only reads the volume, which then stays at one version."""
    return "FLUVIAL_RESULT" in os.environ and bool(os.statvfs(volume).f_flag & os.ST_RDONLY)


def volume(namespace: str, name: str, ref: str | None = None) -> Path | None:
    """The path of the volume of `NAME` or `NAME@REF`, in a pod or a process step. The hub has no object for it."""
    if "FLUVIAL_RESULT" in os.environ:
        # Every input of a step is fixed at a version, so the mounts do not show which were requested as `NAME@REF`. The
        # step's environment does.
        asked = {Path(path).resolve(): one for path, one in json.loads(os.environ.get(VERSIONS, "{}")).items()}
        found = [path for path in dataset_mounts(namespace, name) if asked.get(path) == ref]
        found.sort(key=lambda path: path == Path(os.environ.get("FLUVIAL_DATA", "/data")))
    elif "KUBERNETES_SERVICE_HOST" in os.environ:
        # The ID of a volume that stays at a version is `REF@ID`.
        found = [path for path, uid in dataset_mounts(namespace, name).items() if uid.rpartition("@")[0] == (ref or "")]
    else:
        return None
    return found[-1] if found else None
