"""What a process knows about the datasets that it reads: their versions, mounts and agents.

All file systems of a process with the same options share a session. A forked child keeps the session's cached
information, so that a data loader's workers start at once in each epoch, but none of its connections and locks.
"""

from __future__ import annotations

import errno
import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property, partial

from .. import _host
from .._config import Options
from .._kinds import DATASET, MOUNT
from .._sync.transport import Transport
from .._util import Json
from .._versions import split_reference
from ..errors import Forbidden, Invalid, NotFound, Unavailable
from . import changes
from .agent import Agent, Pools
from .latest import Latest
from .source import Source
from .view import HostMount, Mounted, Version, as_os_errors

VIEW_SECONDS = 5
AGENTS_SECONDS = 60
# When the hub is down: how long a renewal may hold readers up, and how long the old value is then used.
RENEWAL_TIMEOUT, OUTAGE_SECONDS = 5, 30
MAX_AGENTS = 3
MAX_DATASETS = 256

View = Mounted | HostMount | Version | Latest

_sessions: dict[Options, Session] = {}


def _after_fork() -> None:
    for known in _sessions.values():
        known.after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def session(options: Options) -> Session:
    return _sessions.get(options) or _sessions.setdefault(options, Session(options))


def expire_views() -> None:
    """Expires the cached views of all datasets, so that this process sees its own change at once."""
    for known in list(_sessions.values()):
        known.expire()


def _version_of(view: View | None) -> Version | None:
    if isinstance(view, HostMount | Latest):
        return view.version
    return view if isinstance(view, Version) else None


class _Renewed[T]:
    """Caches a value for each dataset. An expired value is loaded again, but kept while the hub is unavailable."""

    def __init__(self, seconds: float, load: Callable[[str, str, T | None], T]) -> None:
        self._seconds, self._load = seconds, load
        self._values: dict[tuple[str, str], tuple[float, T]] = {}
        self.lock = threading.Lock()

    def __call__(self, namespace: str, name: str) -> T:
        key = (namespace, name)
        if (known := self._values.get(key)) and time.monotonic() < known[0]:
            return known[1]
        with self.lock, as_os_errors(f"fluvial://{namespace}/{name}"):
            if (known := self._values.get(key)) and time.monotonic() < known[0]:
                return known[1]
            try:
                seconds, value = self._seconds, self._load(namespace, name, known[1] if known else None)
            except Unavailable:
                if not known:
                    raise
                seconds, value = OUTAGE_SECONDS, known[1]
            if not known and len(self._values) >= MAX_DATASETS:
                self._values.pop(next(iter(self._values)))
            self._values[key] = (time.monotonic() + seconds, value)
            return value

    def expire(self, only: tuple[str, str] | None = None) -> None:
        self._values |= {key: (0, value) for key, (_, value) in self._values.copy().items() if only in (None, key)}


class Session:
    def __init__(self, options: Options) -> None:
        self._options, self._pools = options, Pools()
        self.view: _Renewed[View] = _Renewed(VIEW_SECONDS, self._load_view)
        self.agents: _Renewed[list[Agent]] = _Renewed(AGENTS_SECONDS, self._load_agents)

    @cached_property
    def hub(self) -> Transport:
        """The connection to the hub. It is made on first use, because reading a pod's volume needs no credentials."""
        return Transport(self._options)

    def prefetch(self, namespace: str, named: str, paths: list[str]) -> int:
        """See `Version.prefetch`. A pod's volume has no agent to tell."""
        version = _version_of(self.view(namespace, named))
        return version.prefetch(paths) if version else 0

    def expire(self) -> None:
        self.view.expire()
        self.agents.expire()

    def after_fork(self) -> None:
        self.view.lock, self.agents.lock = threading.Lock(), threading.Lock()
        self._pools.disconnect()

    def _ask(self, method: str, path: str, renewal: bool, **query: object) -> Json:
        timeout = RENEWAL_TIMEOUT if renewal else None
        return dict(self.hub.send(method, path, query=query, timeout=timeout, retry=not renewal).json())

    def _reload(self, namespace: str, name: str) -> View:
        self.view.expire((namespace, name))
        return self.view(namespace, name)

    def _current_version(self, namespace: str, name: str) -> Version | None:
        return _version_of(self._reload(namespace, name))

    def _load_view(self, namespace: str, named: str, old: View | None) -> View:
        """Chooses how to read the dataset `named`, which is `NAME` or `NAME@REF`."""
        name, ref = split_reference(named)
        if volume := _host.volume(namespace, name, ref):
            return Mounted(volume, is_pinned=bool(ref) or _host.is_input_of_step(volume))
        api, renewal = DATASET.path(namespace, name), old is not None
        if ref:
            root = self._ask("GET", f"{api}/tree", renewal, root=ref, stat=True)["root"]
            version = self._version(namespace, named, root, old)
            return self._mount(namespace, name, version, pinned=True) or version
        try:
            dataset = self._ask("GET", api, renewal)
        except (Invalid, NotFound) as error:
            form = "a URL is fluvial://NAMESPACE/DATASET/PATH"
            raise NotFound(f"namespace {namespace!r} has no dataset {name!r}; {form}", "NotFound", 404) from error
        status, uid = dataset.get("status", {}), dataset["metadata"]["uid"]
        if not (root := status.get("root")):
            why = "".join(f": {one['message']}" for one in status.get("conditions", []) if one["type"] == "Scanned")
            raise OSError(errno.ENODATA, f"the dataset is not scanned yet{why}", f"fluvial://{namespace}/{name}")
        changes.forget(uid, status.get("listedChanges", 0))
        version = self._version(namespace, name, root, old)
        version.successor = partial(self._current_version, namespace, name)
        base = self._mount(namespace, name, version, pinned=False) or version
        return Latest(base, Source(self.hub, namespace, name, uid), dataset, partial(self._reload, namespace, name))

    def _version(self, namespace: str, named: str, root: str, old: View | None) -> Version:
        if (known := _version_of(old)) and known.root == root:
            return known
        return Version(self.hub, partial(self.agents, namespace, named), namespace, named, root)

    def _mount(self, namespace: str, name: str, version: Version, pinned: bool) -> HostMount | None:
        """Finds a local mount that belongs to this fleet and shows the version. A writable mount is preferred.

        A mount that follows the dataset may switch at any time, so it serves no `pinned` read.
        """
        if not (here := {uid: path for path, uid in _host.dataset_mounts(namespace, name).items()}):
            return None
        shown = {}
        with suppress(Forbidden):
            for mount in self.hub.collect(MOUNT.collection(namespace))[0]:
                status, path = mount.get("status", {}), here.get(mount["metadata"]["uid"])
                fits = status.get("phase") == "Mounted" and bool(mount["spec"].get("version")) == pinned
                if path and fits and os.access(path, os.R_OK | os.X_OK):
                    cache = version.cache if status.get("root") else None
                    mounted = Mounted(path, cache, is_pinned=pinned, version=version)
                    shown[status.get("root")] = HostMount(mounted, mount["metadata"]["uid"], version)
        return shown.get(version.root) if pinned else shown.get(None) or shown.get(version.root)

    def _load_agents(self, namespace: str, named: str, old: list[Agent] | None) -> list[Agent]:
        name, ref = split_reference(named)
        path = f"{DATASET.path(namespace, name)}/access"
        try:
            answer = self._ask("POST", path, old is not None, machine=_host.machine() or None, version=ref)
        except NotFound:
            return []
        # Drop any version from the prefix, because each read names its root hash itself.
        answer["prefix"] = f"{name}/"
        return [Agent(answer, item, self._pools) for item in answer["items"][:MAX_AGENTS]]
