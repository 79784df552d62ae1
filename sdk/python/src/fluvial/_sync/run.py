# Generated from _async/run.py by tools/unasync.py (`just fix`). Do not edit.
"""Operations that were started: waiting, steering, logs and results."""

from __future__ import annotations

import html
import json
from collections import deque
from collections.abc import Callable, Generator
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any

from .. import _kinds as kinds
from .._fs.session import expire_views
from .._outcome import Cause, causes, details
from .._process import FUNCTION_HEADER, RESULT_LINE, unpickle_result
from .._progress import Progress, reporter
from .._runner import PICKLED
from .._text import plain
from ..errors import ApiError, FluvialError, NotFound, OperationCancelled, OperationFailed, Unavailable
from .resource import Resource

if TYPE_CHECKING:
    from typing import Self

DAY = 86400
ERROR_LOG_LINES = 30


class Run(Resource):
    """An operation or a flow on the hub. It goes on when this program ends or a wait is interrupted."""

    _shown = ("phase",)
    # Whether this process started the run. Unpickling runs code, so the results of other runs need `allow_pickle`.
    _started_here = False

    def _repr_html_(self) -> str:
        lines = [plain(self._waiting_for()), *self.progress.details]
        text = "\n  ".join([repr(self), *filter(None, lines)])
        return f"<pre>{html.escape(text)}</pre>"

    @property
    def phase(self) -> str:
        """`Pending`, `Executing`, `Paused`, `Complete`, `Failed` or `Cancelled`."""
        return self.status.get("phase") or "Pending"

    @property
    def done(self) -> bool:
        """Whether the run has ended, successfully or not."""
        retrying = self.spec.get("attempt", 0) > self.status.get("attempt", 0)
        return self.phase in ("Complete", "Failed", "Cancelled") and not retrying

    @property
    def problem(self) -> str | None:
        """The problem that currently holds the run up, if there is one."""
        problem = self.status.get("problem")
        return f"{problem['reason']}: {problem['message']}" if problem else None

    @property
    def causes(self) -> list[Cause]:
        """Why entries failed, were left out or are only at the target: the gravest causes, each given once.

        `report` lists every entry. In a flow, each `step` has its own causes and notes.
        """
        return causes(self.status)

    @property
    def notes(self) -> list[str]:
        """What else to know about the outcome, or to do next. Each note is one sentence."""
        return list(self.status.get("notes", []))

    @property
    def steps(self) -> dict[str, str]:
        """The phase of each step of a flow."""
        return {step["name"]: step.get("phase", "Pending") for step in self.status.get("steps", [])}

    @property
    def progress(self) -> Progress:
        """The run's progress."""
        counts = self.status.get("progress", {})
        return Progress(
            phase=self.phase,
            message=self._waiting_for(),
            bytes_done=counts.get("bytesDone", 0),
            bytes_total=counts.get("bytesTotal", 0),
            files_done=counts.get("filesDone", 0),
            files_total=counts.get("filesTotal", 0),
            bytes_per_second=counts.get("bytesPerSecond", 0.0),
            eta_seconds=counts.get("etaSeconds"),
            bottleneck=counts.get("bottleneck"),
            problem=self.problem,
            details=tuple(details(self.status)) if self.done or self.status.get("reason") == "Following" else (),
        )

    def wait(
        self,
        *,
        progress: bool | Callable[[Progress], object] = False,
        timeout: float = DAY,
        allow_left_out: bool = False,
    ) -> Self:
        """Waits until the run has completed. The wait continues through outages of the hub.

        Args:
            progress: Shows a bar, or is called with each `Progress`.
            timeout: Seconds to wait.
            allow_left_out: Succeed although a copy lacks data, such as a file whose name is not UTF-8.

        Raises:
            OperationFailed: The run failed or was cancelled, or has left out data: its `reason` is then `LeftOut`.
            NotReady: The agent lacks the privileges to mount the dataset. The run stays until it is cancelled.
            Timeout: The run has not ended in time. It continues.

        """
        self._require_single_run()
        with reporter(self.name, progress) as report:
            for _ in self._poll("finished", timeout):
                report(self.progress)
                if self.done:
                    break
                self._require_mount_privileges()
        expire_views()
        if self.phase != "Complete":
            raise self._failure()
        if self.status.get("dataLeftOut") and not allow_left_out:
            message = f"{self.kind} {self.name!r} has left out data; to accept that, wait with allow_left_out=True"
            raise OperationFailed("\n  ".join([message, *details(self.status)]), "LeftOut")
        return self

    def result(self, step: str | None = None, *, allow_pickle: bool = False, timeout: float = DAY) -> Any:
        """Waits, then gives what a function returned, or the text that a script wrote to `$FLUVIAL_RESULT`.

        Args:
            step: The step of a flow. Default: the last process that ran.
            allow_pickle: Trust a run from `get_run` or `list_runs` whose result is more than a small JSON value.
            timeout: Seconds to wait.

        """
        if self.spec.get("dryRun"):
            raise ValueError("a dry run has no result: see its status")
        self.wait(timeout=timeout)
        process = self._process(step)
        text = process.status.get("result", "")
        if not process.spec["processor"].get("script", {}).get("source", "").startswith(FUNCTION_HEADER):
            return text
        if not text:
            raise FluvialError(f"the function of {process.name!r} exited instead of returning")
        if not text.startswith(PICKLED):
            return json.loads(text)
        if not (allow_pickle or process._started_here):
            raise ValueError(f"the result of {self.name!r} is a pickle: pass allow_pickle=True if you trust its author")
        return unpickle_result(text, process._raw_log())

    def logs(self, step: str | None = None) -> str:
        """What a process has printed so far. In a flow, the default is the last one that has started."""
        return RESULT_LINE.sub("", (self._process(step))._raw_log())

    def follow_logs(self, step: str | None = None, *, timeout: float = DAY) -> Generator[str, None, None]:
        """Yields the lines of a process as it prints them. In a flow, the default is the last process."""
        self._require_single_run()
        if self._kind == kinds.FLOW:
            step = step or self._process_steps()[-1]
            for _ in self._poll("started", timeout):
                if self.done or (self.steps and self.steps.get(step) != "Pending"):
                    break
        process, seen = self._process(step), 0
        for _ in process._poll("finished", timeout):
            if not process.status.get("executor"):
                if process.done:
                    return
                continue
            # After an outage the hub sends the log from its start, so skip the lines that were already yielded.
            with suppress(Unavailable):
                with closing(self._hub.lines(f"{process._path}/log", timeout, follow=True)) as lines:
                    number = 0
                    for line in lines:
                        number += 1
                        if number > seen and (text := RESULT_LINE.sub("", line)):
                            seen = number
                            yield text.removesuffix("\n")
                return

    def report(self) -> list[dict[str, str]]:
        """The files that were left out, not copied or found damaged, each with `path`, `reason` and `message`."""
        rows: list[dict[str, str]] = []
        for name in (self.refresh())._operations():
            rows += (self.step(name)).report()
        if self._kind in (kinds.MIGRATE, kinds.BACKUP, kinds.RESTORE):
            rows = self._hub.rows(f"{self._path}/report")
        return rows

    def step(self, name: str) -> Run:
        """The latest operation of a flow's step."""
        self.refresh()
        known = {step["name"]: step["kind"] for step in self.spec.get("steps", [])}
        if name not in known:
            raise ValueError(f"{self.kind} {self.name!r} has no step {name!r}; its steps are {list(known)}")
        if not (operation := self._operations().get(name)):
            raise NotFound(f"step {name!r} has not run: it is {self.steps.get(name, 'Pending')}", "NotFound", 404)
        return self._as_step(Run._get(self._hub, kinds.OPERATIONS[known[name]], self.namespace, operation))

    def runs(self) -> list[Run]:
        """The runs that this operation's trigger has started, oldest first."""
        runs = Run._list(self._hub, self._kind, self.namespace, {"fluvial.io/run-of": self.name})
        return sorted(runs, key=lambda run: run.manifest["metadata"]["creationTimestamp"])

    def pause(self) -> Self:
        """Pauses the run and keeps its progress."""
        return self.patch({"spec": {"pause": True}})

    def resume(self) -> Self:
        """Continues after `pause`."""
        return self.patch({"spec": {"pause": False}})

    def cancel(self) -> Self:
        """Cancels the run. A partial copy is removed; loaded files stay cached."""
        return self.patch({"spec": {"cancel": True}})

    def retry(self) -> Self:
        """Runs the unsuccessful steps of a flow again, and keeps the other results."""
        if self._kind != kinds.FLOW:
            raise ValueError(f"{self.name!r} is a single {self.kind}: call run() again instead")
        self.refresh()
        return self.patch({"spec": {"attempt": self.spec.get("attempt", 0) + 1}})

    def _require_single_run(self) -> None:
        if self.spec.get("policy") in ("Cron", "OnEvent"):
            raise ValueError(f"{self.name!r} has a trigger and never ends: use one of its runs()")

    def _as_step(self, step: Run) -> Run:
        step._started_here = self._started_here
        return step

    def _waiting_for(self) -> str:
        if problem := self.problem:
            return problem
        running = [step for step in self.status.get("steps", []) if step.get("phase") == "Running"]
        return "; ".join(f"{s['name']} {s.get('message', '')}".strip() for s in running) or super()._waiting_for()

    def _operations(self) -> dict[str, str]:
        return {step["name"]: step["operation"] for step in self.status.get("steps", []) if step.get("operation")}

    def _process_steps(self) -> list[str]:
        if names := [step["name"] for step in self.spec.get("steps", []) if step["kind"] == kinds.PROCESS.name]:
            return names
        raise ValueError(f"{self.kind} {self.name!r} has no process, so no log and no result: see its status")

    def _process(self, step: str | None) -> Run:
        if self._kind == kinds.PROCESS:
            return self
        if step is None:
            names, started = self._process_steps(), (self.refresh())._operations()
            step = ([name for name in names if name in started] or names)[-1]
        return (self.step(step))._process(None)

    def _raw_log(self) -> str:
        if not (self.refresh()).status.get("executor"):
            return ""
        return (self._hub.send("GET", f"{self._path}/log")).text

    def _failure(self) -> OperationFailed:
        reason, message = self.status.get("reason", ""), self.status.get("message", "")
        message = "\n  ".join([message, *details(self.status)])
        if self.phase == "Cancelled":
            return OperationCancelled(f"{self.kind} {self.name!r} was cancelled: {message}", reason)
        # Add the details if possible: the failed step may be gone, or the user may not read its log.
        with suppress(ApiError):
            if failed := [name for name, phase in self.steps.items() if phase == "Failed"]:
                step = self.step(failed[0])
                if step.phase == "Failed":
                    return step._failure()
            elif self._kind == kinds.PROCESS:
                message = "\n".join([message, *deque((self.logs()).splitlines(), ERROR_LOG_LINES)])
        return OperationFailed(f"{self.kind} {self.name!r} failed: {message}", reason)
