"""The view of a dataset that is named without a version."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from .._util import Json
from ..errors import NoSuchVersion, SourceChanged, VersionGone
from . import changes
from .source import Source
from .view import HostMount, Version

OUTDATED = (NoSuchVersion, SourceChanged, VersionGone)


class Latest:
    """Reads the current version or a mount of it, and reads the `source` for paths written since that version."""

    def __init__(self, base: HostMount | Version, source: Source, dataset: Json, reload: Callable[[], object]) -> None:
        self.base, self.source, self._reload = base, source, reload
        self.version = base.version if isinstance(base, HostMount) else base
        spec, status = dataset.get("spec", {}), dataset["status"]
        self.scanned: int = status.get("listedChanges", 0)
        self._is_behind = status.get("sourceChanges", 0) > self.scanned
        is_writable = not status.get("rollback") and any("Write" in mode for mode in spec.get("accessModes", []))
        is_live = isinstance(base, HostMount) and base.is_live
        self._overlays = is_writable and not is_live
        # List a bucket through the hub, because a mount would ask the store about each entry.
        in_buckets = all(mount["mountPoint"].startswith("s3:") for mount in spec.get("mounts", []))
        self._lists_source = is_writable and is_live and in_buckets and not status.get("engines")

    def apply[T](self, path: str, call: Callable[[HostMount | Version | Source], T]) -> T:
        """Makes a call on the view that has the newest state of a path."""
        if self._overlays and changes.affect(self.source.uid, path, self.scanned):
            return call(self.source)
        try:
            return call(self.base)
        except (*OUTDATED, FileNotFoundError) as error:
            # Another process may have written the path a moment ago, so reload the dataset and try again.
            if (self._overlays or isinstance(error, OUTDATED)) and isinstance(now := self._reload(), Latest):
                if now._overlays and now._is_behind:
                    with suppress(OSError):
                        return call(now.source)
                if now.version is not self.version:
                    return call(now.base)
            raise

    def stat(self, path: str) -> Json:
        return self.apply(path, lambda view: view.stat(path))

    def entries(self, path: str) -> dict[str, Json]:
        if self._lists_source:
            try:
                return self.source.entries(path)
            except OSError:
                self._lists_source = False
        return self.apply(path, lambda view: view.entries(path))

    def root_of(self, view: object) -> str:
        """The root hash of the version that a read from `view` belongs to. Files from the source may need a scan."""
        if isinstance(view, Source):
            view.wait_for_scan()
            view = self._reload()
        version = view.version if isinstance(view, HostMount | Latest) else view
        return (version if isinstance(version, Version) else self.version).root
