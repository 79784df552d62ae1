"""When a flow runs, if not once: `flow.run(trigger=Cron("0 2 * * *"))`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

from ._util import Json, compact

if TYPE_CHECKING:
    from . import AsyncRun, Run


@dataclass(frozen=True, kw_only=True)
class Trigger:
    """Settings that `Cron` and `OnEvent` share.

    Attributes:
        concurrency: What happens when a run is due while another is active. By default it waits (`Forbid`).
        history: How many finished runs to keep. Default: 10.

    """

    concurrency: Literal["Forbid", "Allow", "Replace"] | None = None
    history: int | None = None

    def _settings(self) -> Json:
        return compact(concurrencyPolicy=self.concurrency, historyLimit=self.history)


@dataclass(frozen=True)
class Cron(Trigger):
    """Runs on a schedule.

    Attributes:
        schedule: Five cron fields, six with seconds first, or a name such as `@daily`.
        time_zone: Such as `Europe/Berlin`. Default: UTC.
        starting_deadline: Seconds after which a missed run is skipped.

    """

    schedule: str
    time_zone: str | None = None
    starting_deadline: int | None = None

    def _spec(self) -> Json:
        settings = compact(timeZone=self.time_zone, startingDeadlineSeconds=self.starting_deadline)
        return compact(policy="Cron", schedule=self.schedule, trigger=self._settings() | settings)


@dataclass(frozen=True, kw_only=True)
class OnEvent(Trigger):
    """Runs whenever any of the given events occurs.

    Attributes:
        source_changed: The dataset has a new version. For a single step only.
        cache_below: A cache holds less than this percentage of the dataset. For a single step only.
        completed: This single-step operation, or one of its runs, has completed.
        failed: This single-step operation, or one of its runs, has failed.
        cluster_ready: The named cluster, or any for `True`, has joined or returned.
        cluster_lost: The named cluster, or any for `True`, has become unreachable.
        hook: The SourceHook of this name has received a CloudEvent.
        event_type: Only CloudEvents of this type count.

    """

    source_changed: bool = False
    cache_below: int | None = None
    completed: Run | AsyncRun | None = None
    failed: Run | AsyncRun | None = None
    cluster_ready: str | bool = False
    cluster_lost: str | bool = False
    hook: str | None = None
    event_type: str | None = None

    def _spec(self) -> Json:
        events: list[Json] = []
        if self.source_changed:
            events.append({"event": "SourceChanged"})
        if self.cache_below is not None:
            events.append({"event": "CacheBelow", "percent": self.cache_below})
        for phase, run in (("Complete", self.completed), ("Failed", self.failed)):
            if run:
                operation = {"kind": run.kind, "name": run.name}
                events.append({"event": "OperationEnded", "operation": operation, "phase": phase})
        for event, cluster in (("ClusterReady", self.cluster_ready), ("ClusterLost", self.cluster_lost)):
            if cluster:
                events.append(compact(event=event, cluster=None if cluster is True else cluster))
        if self.hook or self.event_type:
            events.append(compact(event="CloudEvent", hook=self.hook, type=self.event_type))
        return {"policy": "OnEvent", "trigger": self._settings() | {"events": events}}
