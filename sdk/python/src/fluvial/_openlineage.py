"""OpenLineage's run events, and its names for datasets and locations."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Literal, NamedTuple
from urllib.parse import urlsplit

from ._specs import Named, dataset_reference, is_location, location_uri
from ._util import Json, StrPath
from ._version import __version__
from ._versions import split_reference

PATH = "/api/v1/lineage"
PRODUCER = f"pkg:generic/fluvial-python@{__version__}"
EVENT_SCHEMA = "https://openlineage.io/spec/2-0-2/OpenLineage.json#/$defs/RunEvent"
VERSION_SCHEMA = (
    "https://openlineage.io/spec/facets/1-0-1/DatasetVersionDatasetFacet.json#/$defs/DatasetVersionDatasetFacet"
)

type EventType = Literal["START", "COMPLETE", "FAIL"]


class DatasetName(NamedTuple):
    """A dataset of the fleet, perhaps at a version."""

    namespace: str
    name: str
    version: str | None = None

    def as_json(self) -> Json:
        named: Json = {"namespace": f"fluvial://{self.namespace}", "name": self.name}
        facet = {"_producer": PRODUCER, "_schemaURL": VERSION_SCHEMA, "datasetVersion": self.version}
        return named | {"facets": {"version": facet}} if self.version else named


class Location(NamedTuple):
    """Anything else, which the hub may match to a dataset's source."""

    namespace: str
    name: str

    def as_json(self) -> Json:
        return self._asdict()


def identify(given: StrPath | Named, namespace: str) -> DatasetName | Location:
    """Names a dataset from the client, a name in `namespace`, a `fluvial://` URL, a directory or a URI."""
    if isinstance(given, str) and given.startswith("fluvial://"):
        parts = given.removeprefix("fluvial://").split("/")
        if len(parts) < 2 or not all(parts[:2]):
            raise ValueError(f"{given!r} names no dataset: a URL is fluvial://NAMESPACE/DATASET/PATH")
        return DatasetName(parts[0], *split_reference(parts[1]))
    if is_location(given):
        return _location(location_uri(given))  # type: ignore[arg-type]
    if getattr(given, "kind", "Dataset") != "Dataset" or given == "":
        raise ValueError(f"expected a dataset, its name, a directory or a URI, not {given!r}")
    return DatasetName(getattr(given, "namespace", namespace), *split_reference(dataset_reference(given)))


def _location(uri: str) -> Location:
    if uri.startswith("file://"):
        return Location("file", uri.removeprefix("file://"))
    # Leave out the login and the query, which may hold secrets. In Azure's URIs, the container precedes the `@`.
    parts = urlsplit(uri)
    is_azure = parts.scheme in ("abfs", "abfss", "wasb", "wasbs")
    host = parts.netloc if is_azure else parts.netloc.rpartition("@")[2]
    return Location(f"{parts.scheme}://{host}", parts.path.strip("/") or "/")


def run_event(
    kind: EventType,
    run_id: str,
    job: Json,
    inputs: Iterable[DatasetName | Location] = (),
    outputs: Iterable[DatasetName | Location] = (),
) -> Json:
    return {
        "eventType": kind,
        "eventTime": datetime.now(UTC).isoformat(),
        "run": {"runId": run_id},
        "job": job,
        "inputs": [one.as_json() for one in dict.fromkeys(inputs)],
        "outputs": [one.as_json() for one in dict.fromkeys(outputs)],
        "producer": PRODUCER,
        "schemaURL": EVENT_SCHEMA,
    }
