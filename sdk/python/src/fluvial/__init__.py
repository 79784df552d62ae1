"""Datasets, flows and files across clusters and clouds.

    client = fluvial.Client()
    run = client.get_dataset("images").migrate(to="cloud").preload("/train").process(train).run()
    accuracy = run.wait(progress=True).result()

`AsyncClient` has the same names. `LocalFleet` starts a hub on this machine, and every library that uses fsspec reads
and writes `fluvial://NAMESPACE/DATASET/PATH`.
"""

from ._about import About, Column, ColumnChange, Reader, Readme, Table
from ._async.client import AsyncClient, AsyncEvent
from ._async.dataset import AsyncDataset
from ._async.flow import AsyncFlow
from ._async.infrastructure import AsyncCluster, AsyncMount, AsyncPlacement, AsyncRepository, AsyncStorage
from ._async.objects import AsyncObjects
from ._async.recording import AsyncRecording
from ._async.resource import AsyncResource
from ._async.rules import AsyncCopyRule
from ._async.run import AsyncRun
from ._fleet import LocalFleet
from ._fs.agent import S3Access
from ._fs.filesystem import FluvialFileSystem
from ._outcome import Cause
from ._progress import Progress
from ._query import QueryResult
from ._rules import RuleOptions, RulePlan
from ._steps import StepOptions
from ._sync.client import Client, Event
from ._sync.dataset import Dataset
from ._sync.flow import Flow
from ._sync.infrastructure import Cluster, Mount, Placement, Repository, Storage
from ._sync.objects import Objects
from ._sync.recording import Recording
from ._sync.resource import Resource
from ._sync.rules import CopyRule
from ._sync.run import Run
from ._version import __commit__, __version__
from ._versions import Job, Lineage, Version
from .errors import (
    AlreadyExists,
    ApiError,
    CommandFailed,
    ConfigError,
    Conflict,
    FluvialError,
    FluvialWarning,
    Forbidden,
    Invalid,
    NoSuchVersion,
    NotFound,
    NotReady,
    OperationCancelled,
    OperationFailed,
    SourceChanged,
    Timeout,
    Unauthorized,
    Unavailable,
    VersionGone,
)
from .triggers import Cron, OnEvent

__all__ = [
    "About",
    "AlreadyExists",
    "ApiError",
    "AsyncClient",
    "AsyncCluster",
    "AsyncCopyRule",
    "AsyncDataset",
    "AsyncEvent",
    "AsyncFlow",
    "AsyncMount",
    "AsyncObjects",
    "AsyncPlacement",
    "AsyncRecording",
    "AsyncRepository",
    "AsyncResource",
    "AsyncRun",
    "AsyncStorage",
    "Cause",
    "Client",
    "Cluster",
    "Column",
    "ColumnChange",
    "CommandFailed",
    "ConfigError",
    "Conflict",
    "CopyRule",
    "Cron",
    "Dataset",
    "Event",
    "Flow",
    "FluvialError",
    "FluvialFileSystem",
    "FluvialWarning",
    "Forbidden",
    "Invalid",
    "Job",
    "Lineage",
    "LocalFleet",
    "Mount",
    "NoSuchVersion",
    "NotFound",
    "NotReady",
    "Objects",
    "OnEvent",
    "OperationCancelled",
    "OperationFailed",
    "Placement",
    "Progress",
    "QueryResult",
    "Reader",
    "Readme",
    "Recording",
    "Repository",
    "Resource",
    "RuleOptions",
    "RulePlan",
    "Run",
    "S3Access",
    "SourceChanged",
    "StepOptions",
    "Storage",
    "Table",
    "Timeout",
    "Unauthorized",
    "Unavailable",
    "Version",
    "VersionGone",
    "__commit__",
    "__version__",
]
