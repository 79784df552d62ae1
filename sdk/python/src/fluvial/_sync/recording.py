# Generated from _async/recording.py by tools/unasync.py (`just fix`). Do not edit.
"""`Client.record`: reports to the hub what a block of code has read and written."""

from __future__ import annotations

import logging
import os
import uuid
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from .. import _kinds as kinds
from .. import _openlineage as openlineage
from .._fs import accesses
from .._openlineage import DatasetName, EventType, Location
from .._specs import Named
from .._util import Json, StrPath, callers_level
from ..errors import FluvialWarning, Forbidden, NotFound, Timeout
from .dataset import Dataset
from .transport import Transport

log = logging.getLogger("fluvial")


class Recording:
    """A run that `Client.record` is recording.

    Attributes:
        name: The job's name in the lineage.
        id: The run's ID in OpenLineage.
        inputs: After the block, the versions that the hub has recorded as read, as `NAMESPACE/NAME@NUMBER`.
        outputs: After the block, the datasets that the hub has recorded as written, as `NAMESPACE/NAME`.
        unmatched: After the block, the locations that belong to no dataset.

    """

    def __init__(self, hub: Transport, namespace: str, name: str) -> None:
        self.name = name
        self.id = str(uuid.uuid4())
        self.inputs: list[str] = []
        self.outputs: list[str] = []
        self.unmatched: list[str] = []
        self._hub = hub
        self._namespace = namespace
        self._added_inputs: list[DatasetName | Location] = []
        self._added_outputs: list[DatasetName | Location] = []
        self._has_ended = False

    def __repr__(self) -> str:
        return f"<Recording {self.name} inputs={self.inputs} outputs={self.outputs}>"

    def add_input(self, *sources: StrPath | Named) -> None:
        """Adds what the run reads in another way than through the SDK, such as in a mount or with `Dataset.s3`.

        Each is a dataset, `NAME` or `NAME@REF`, a `fluvial://` URL, a directory such as `./raw`, or any URI. Without a
        version, a dataset counts as it was when the block began.
        """
        self._added_inputs += self._identify(sources)

    def add_output(self, *targets: StrPath | Named) -> None:
        """Adds what the run writes in another way, such as straight to a bucket. It is named as for `add_input`."""
        self._added_outputs += self._identify(targets)

    def _identify(self, given: tuple[StrPath | Named, ...]) -> list[DatasetName | Location]:
        if self._has_ended:
            raise ValueError(f"the run {self.name!r} has ended: add its inputs and outputs inside the `with` block")
        return [openlineage.identify(one, self._namespace) for one in given]

    def _send(self, kind: EventType, *sides: list[DatasetName | Location]) -> Json:
        event = openlineage.run_event(kind, self.id, {"namespace": self._namespace, "name": self.name}, *sides)
        response = self._hub.send("POST", openlineage.PATH, event)
        return dict(response.json()) if response.content else {}

    def _finish(self, kind: EventType, noted: list[accesses.Access], *, wait: bool = True) -> None:
        self._has_ended = True
        read = [DatasetName(one.namespace, one.name, one.version) for one in noted if one.kind == "read"]
        inputs = [self._resolved(one) for one in dict.fromkeys([*read, *self._added_inputs])]
        by_hub = [DatasetName(one.namespace, one.name) for one in noted if one.kind == "hub"]
        by_mount = [DatasetName(one.namespace, one.name) for one in noted if one.kind == "mount"]
        unannounced = [*by_mount, *self._added_outputs]
        outputs = list(dict.fromkeys([*by_hub, *unannounced]))
        if wait:
            outputs = [self._written(one, needs_scan=one in unannounced) for one in outputs]
        answer = self._send(kind, inputs, outputs)
        self.inputs = answer.get("inputs", [])
        self.outputs = answer.get("outputs", [])
        self.unmatched = answer.get("unmatched", [])
        messages = answer.get("warnings", [])
        if not self.outputs:
            why = "; ".join(messages) if outputs and messages else "it wrote to no dataset; add_output() names one"
            messages = [f"the run {self.name!r} is not recorded: {why}"]
        for message in messages:
            warnings.warn(message, FluvialWarning, stacklevel=callers_level())

    def _resolved(self, one: DatasetName | Location) -> DatasetName | Location:
        """Replaces a tag or a time with the version's number. A name that the hub does not know is left to it."""
        if isinstance(one, DatasetName) and one.version and not one.version.isdigit():
            with suppress(Forbidden, NotFound):
                path = f"{kinds.DATASET.path(one.namespace, one.name)}/versions"
                [found] = (self._hub.request("GET", path, version=one.version))["items"]
                return one._replace(version=str(found["number"]))
        return one

    def _written(self, one: DatasetName | Location, *, needs_scan: bool) -> DatasetName | Location:
        """Waits for the version that has the run's writes. If there is none to name, the hub scans later."""
        if isinstance(one, Location) or one.version:
            return self._resolved(one)
        with suppress(Forbidden, NotFound, Timeout):
            dataset = Dataset._get(self._hub, kinds.DATASET, one.namespace, one.name)
            if not needs_scan:
                dataset.flush()
            elif dataset._scan():
                return one
            if dataset.version_number:
                return one._replace(version=str(dataset.version_number))
        return one


@contextmanager
def recording(hub: Transport, namespace: str, name: str) -> Iterator[Recording]:
    if not isinstance(name, str) or not name:
        raise ValueError(f"a run needs a name, such as 'train', not {name!r}")
    run = Recording(hub, namespace, name)
    # A forked child may leave the block too, but the run is its parent's.
    process = os.getpid()
    run._send("START")
    with accesses.logged(hub.config) as noted:
        try:
            yield run
        except BaseException as failure:
            has_succeeded = isinstance(failure, SystemExit) and not failure.code
            try:
                if os.getpid() == process:
                    # An interrupt should not wait for scans.
                    wait = isinstance(failure, Exception | SystemExit)
                    run._finish("COMPLETE" if has_succeeded else "FAIL", noted.accesses(), wait=wait)
            except Exception as error:
                # Not a warning, which a filter could turn into an exception that hides the block's own.
                log.warning("the end of the run %r may not be recorded: %s", name, error)
            raise
        if os.getpid() == process:
            run._finish("COMPLETE", noted.accesses())
