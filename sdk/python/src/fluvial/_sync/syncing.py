# Generated from _async/syncing.py by tools/unasync.py (`just fix`). Do not edit.
"""Starts a sync, a cutover or a verification between names or locations, and waits for it."""

import warnings
from asyncio import CancelledError
from contextlib import suppress
from typing import Literal

from .. import _kinds as kinds
from .._fs.session import expire_views
from .._specs import BackendOptions, is_location
from .._util import Json, callers_level, compact
from ..errors import ApiError, FluvialWarning
from .flow import DRY_RUN_TTL_SECONDS, Flow
from .locations import ask_about
from .run import Run
from .transport import Transport

Verb = Literal["sync", "cutover", "verify"]

_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86400}


def sync_and_wait(
    hub: Transport,
    namespace: str,
    source: str,
    targets: list[str],
    options: BackendOptions,
    selection: Json,
    settings: Json,
    timeout: float,
    verb: Verb = "sync",
) -> Json:
    """Returns the status, or the plan of a dry run. `selection` has further fields of the request."""
    is_claim = any(target.startswith("pvc://") for target in targets)
    has_locations = not is_claim and any(map(is_location, [source, *targets]))
    if has_locations:
        # The hub puts the dataset and the storages in place of these names.
        dataset = "source" if is_location(source) else source
        manifest = _manifest(Flow(hub, namespace, dataset), ["target"], settings, verb)
        spec = manifest["spec"]
        del spec["from"]
        if umask := _umask():
            manifest["metadata"].setdefault("annotations", {})["fluvial.io/umask"] = umask
        fields = selection | {"path": spec.pop("to", {}).get("storage", {}).get("path"), "dryRun": spec.get("dryRun")}
        answer = ask_about(hub, namespace, source, targets, options, sync=manifest, **fields)
        run = Run(hub, kinds.MIGRATE, answer["sync"])
    elif options or selection or is_location(source):
        raise ValueError("a command between names, or to a claim, takes its source, options and filters from a dataset")
    else:
        manifest = _manifest(Flow(hub, namespace, source), targets, settings, verb)
        created = hub.request("POST", kinds.MIGRATE.collection(namespace), manifest, requireReferences=True)
        run = Run(hub, kinds.MIGRATE, created)
    try:
        _wait(run, timeout)
    except (KeyboardInterrupt, CancelledError):
        if has_locations and not answer.get("existed"):
            with suppress(ApiError):
                run.cancel()
        raise
    finally:
        if run.spec.get("dryRun") and not has_locations:
            with suppress(ApiError):
                hub.request("DELETE", run._path)
    status = dict(run.status)
    if run.spec.get("dryRun"):
        always = {field: status.get(field) for field in ("changes", "report", "message")}
        if_any = {field: status.get(field) for field in ("notes", "warnings", "targets")}
        return {**status.get("plan", {}), **always, **compact(**if_any)}
    for warning in status.get("warnings", []):
        warnings.warn(warning, FluvialWarning, stacklevel=callers_level())
    return status


def _umask() -> str | None:
    """The process's umask in octal. `os.umask` cannot read it without changing it for all threads."""
    with suppress(OSError), open("/proc/self/status", errors="replace") as status:
        return next((line.split()[1] for line in status if line.startswith("Umask:")), None)
    return None


def _manifest(flow: Flow, targets: list[str], given: Json, verb: Verb) -> Json:
    """The DataMigrate. Settings may also be written as on the command line, such as `interval="5m"`."""
    settings = {name: value for name, value in given.items() if value is not None and name not in ("wait", "output")}
    for name, number in (("max_delete", int), ("parallelism", int), ("priority", int), ("max_cost", float)):
        if isinstance(settings.get(name), str):
            settings[name] = number(settings[name])
    if isinstance(interval := settings.get("interval"), str):
        settings["interval"] = int(interval.rstrip("smhd")) * _SECONDS.get(interval[-1], 1)
    if "path" in settings:
        path = str(settings["path"]).removeprefix("./")
        settings["path"] = "/" if path in ("", ".") else path
    name = settings.pop("name", None)
    priority = settings.pop("priority", None)
    dry_run = settings.pop("dry_run", False)
    step: Flow = getattr(flow, verb)(targets[0] if len(targets) == 1 else targets or None, **settings)
    manifest = step.to_manifest(name)
    if manifest["kind"] != kinds.MIGRATE.name:
        raise ValueError(f"the options of a step are for flows: call {verb}() on a dataset instead")
    ttl = DRY_RUN_TTL_SECONDS if dry_run else None
    manifest["spec"] |= compact(priority=priority, ttlSecondsAfterFinished=ttl, dryRun=dry_run or None)
    return manifest


def _wait(run: Run, timeout: float) -> None:
    """Waits until a sync has ended, or a follower has finished a pass."""
    passes = run.status.get("follow", {}).get("passes", 0)
    has_passed = False
    if not run.done:
        for _ in run._poll("finished", timeout):
            follow = run.status.get("follow", {})
            # If the source changes all the time, no poll may find the follower idle.
            has_passed = follow.get("passes", 0) > passes and not follow.get("failures")
            if run.done or has_passed or (follow and run.status.get("passes", {}).get("nextTime")):
                break
    expire_views()
    is_following = not run.done and (has_passed or run.status.get("reason") == "Following")
    if run.phase != "Complete" and not is_following:
        raise run._failure()
