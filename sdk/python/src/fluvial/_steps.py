"""Steps of a flow, and the manifest that a chain of them becomes."""

# If no cluster caches the dataset, `preload` creates an on-demand Placement `NAME-preload-…`. Delete it to free the
# cache.

import itertools
import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, TypedDict

from . import _kinds as kinds
from ._util import Json, as_list, compact, merged

# A flow substitutes every `${…}`. To protect those of shell scripts, their dollar sign is replaced by a parameter,
# whose value the flow does not expand again.
_FOREIGN_REFERENCE = re.compile(r"\$(?=\{(?!\s*(?:parameters|steps)\.))")
_DOLLAR = "fluvial-dollar"


class StepOptions(TypedDict, total=False):
    """Keyword arguments that every step takes.

    Attributes:
        name: The step's name. Default: the method's, numbered if it repeats.
        after: The steps to wait for. Default: the previous one. With `[]` it starts at once.
        when: The outcome that the steps in `after` must have. Default: `Complete`.
        only_if: Skips the step unless each text, such as `${steps.check.result}`, has one of its values.
        retries: How often to try again after a failure.
        timeout: Seconds after which an attempt is stopped and fails.
        spec: Fields to merge into the operation's spec, as in YAML.

    """

    name: str
    after: str | Sequence[str]
    when: Literal["Complete", "Failed", "Ended"]
    only_if: Mapping[str, str | Sequence[str]]
    retries: int
    timeout: float
    spec: Mapping[str, Any]


@dataclass(frozen=True)
class Step:
    name: str
    kind: kinds.Kind
    dataset: str
    spec: Json
    control: Json

    def datasets(self) -> list[str]:
        """The step's own dataset, followed by the datasets that a process mounts as volumes."""
        volumes = self.spec.get("processor", {}).get("script", {}).get("volumes", [])
        claims = [one["persistentVolumeClaim"]["claimName"] for one in volumes if "persistentVolumeClaim" in one]
        return [self.dataset, *(claim.partition("@")[0] for claim in claims)]


def append(
    steps: Sequence[Step], verb: str, kind: kinds.Kind, dataset: str, spec: Json, options: StepOptions
) -> tuple[Step, ...]:
    if unknown := options.keys() - StepOptions.__annotations__.keys():
        raise TypeError(f"{verb}() got an unexpected keyword argument {min(unknown)!r}")
    taken = [step.name for step in steps]
    # Number the names without a hyphen, because `x-2` is the name of the second attempt of step `x`.
    names = itertools.chain([verb], (f"{verb}{number}" for number in itertools.count(2)))
    timeout = options.get("timeout")
    control = compact(
        dependsOn=as_list(options.get("after", taken[-1:])),
        runWhen=options.get("when"),
        conditions=[
            {"value": text, "operator": "In", "values": as_list(values)}
            for text, values in options.get("only_if", {}).items()
        ],
        retries=options.get("retries"),
        timeoutSeconds=None if timeout is None else math.ceil(timeout),
    )
    name = options.get("name") or next(name for name in names if name not in taken)
    return (*steps, Step(name, kind, dataset, merged(spec, options.get("spec", {})), control))


def assemble(steps: Sequence[Step], parameters: Mapping[str, object]) -> tuple[kinds.Kind, Json]:
    """The kind and spec of a chain: a single plain step becomes an operation, and anything more a DataFlow."""
    if not steps:
        raise ValueError("the flow has no steps: add one, such as .preload(), before .run()")
    if len(steps) == 1 and not steps[0].control and not parameters:
        return steps[0].kind, steps[0].spec
    values = {name: str(value) for name, value in parameters.items()}

    def escape(value: Any) -> Any:
        if isinstance(value, str) and _FOREIGN_REFERENCE.search(value):
            values[_DOLLAR] = "$"
            return _FOREIGN_REFERENCE.sub(f"${{parameters.{_DOLLAR}}}", value)
        if isinstance(value, Mapping):
            return {key: escape(item) for key, item in value.items()}
        return [escape(item) for item in value] if isinstance(value, list) else value

    listed = [{"name": step.name, "kind": step.kind.name, "spec": escape(step.spec), **step.control} for step in steps]
    return kinds.FLOW, compact(steps=listed, parameters=values)
