"""The settings of a copy rule, and its plan."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal, TypedDict

from ._specs import Choice, Places, as_arguments, choice, is_location
from ._util import Json, compact


class RuleOptions(TypedDict, total=False):
    """What `protect` takes beside the number of copies.

    An existing rule keeps the settings that are left out. An empty string restores a default, as does `storages={}`.

    Attributes:
        spread_by: `cloud`, `region`, `zone`, `cluster` or a label: no two copies have the same value.
        storages: The storages to choose from: names, directories and URIs, or a dict of labels to match. Default: all.
        replace_after: How long a copy may be unreachable before another replaces it. Default: `1h`.
        verify_every: How often each copy is read, compared and repaired. Default: `7d`.
        interval: The pause between two listings of a source. Default: from 10 s to 10 min, by how often it changes.
        keep: How long earlier versions are kept as restore points. Default: `7d`; `0` keeps none.
        server_side: Have a store copy what its own checksums can prove. Those files get no digests.
        through: The cluster whose agent reads the sources, and relays them compressed to other clusters' storages.

    """

    spread_by: str | None
    storages: Choice | Places | None
    replace_after: str | None
    verify_every: str | None
    interval: str | None
    keep: str | Literal[0] | None
    server_side: bool
    through: str | None


def has_locations(datasets: Choice | Places, options: RuleOptions) -> bool:
    """Whether a directory or a URI is among the datasets and storages of a rule."""
    # Looking into an iterator would consume it, so its items are assumed to be names.
    given = [one for one in (datasets, options.get("storages")) if one and not isinstance(one, Mapping | Iterator)]
    return any(is_location(text) for one in given for text in as_arguments(one))


def rule_spec(datasets: Any, copies: int, options: RuleOptions) -> Json:
    if unknown := options.keys() - RuleOptions.__optional_keys__:
        raise TypeError(f"protect() has no option {min(unknown)!r}: it takes {sorted(RuleOptions.__optional_keys__)}")
    storages: Any = options.get("storages")
    chosen = None if storages is None else choice(storages)
    if chosen == {"names": []}:
        raise ValueError("storages is empty: name at least one, or leave it out to choose from all")
    keep = options.get("keep")
    fields = {field_name(option): value for option, value in options.items()}
    fields.update(storages=chosen, keep=None if keep is None else str(keep))
    return compact(datasets=choice(datasets), copies=copies, **fields)


def field_name(option: str) -> str:
    """The field of a rule's spec that an option sets: `spread_by` sets `spreadBy`."""
    first, *others = option.split("_")
    return first + "".join(word.title() for word in others)


@dataclass(frozen=True)
class RulePlan:
    """What a rule would do now. A cost is `None` if a price is not known.

    Attributes:
        datasets: How many datasets the rule selects.
        unmet: For how many of the datasets in `items` the rule cannot be met.
        bytes: The most bytes that are transferred for the datasets in `items`.
        cost: The cost of that transfer.
        cost_per_month: The cost of keeping their copies.
        items: The first datasets, each with `dataset`, `problem`, `copies`, and the `reasons` against other storages.

    """

    datasets: int
    unmet: int
    bytes: int
    cost: float | None
    cost_per_month: float | None
    items: list[Json]

    @classmethod
    def _parse(cls, plan: Json) -> "RulePlan":
        costs = plan.get("cost"), plan.get("costPerMonth")
        return cls(plan["datasets"], plan["unmet"], plan["bytes"], *costs, plan["items"])
