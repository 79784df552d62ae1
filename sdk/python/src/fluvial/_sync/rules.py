# Generated from _async/rules.py by tools/unasync.py (`just fix`). Do not edit.
"""Rules that keep copies of datasets."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from .. import _kinds as kinds
from .._rules import RuleOptions, RulePlan, rule_spec
from .._util import Json, replacing
from ..errors import AlreadyExists, Forbidden, NotReady
from .locations import as_command_failure, ask_about
from .resource import Resource
from .transport import Transport

if TYPE_CHECKING:
    from typing import Self


class CopyRule(Resource):
    """A rule that keeps verified, current copies of datasets, with their tagged versions.

    The copies stay if the rule is deleted.
    """

    _shown = ("datasets", "protected")

    @property
    def datasets(self) -> int:
        """How many datasets the rule selects."""
        return int(self.status.get("datasets", 0))

    @property
    def protected(self) -> int:
        """How many of the selected datasets have all their copies."""
        return int(self.status.get("protected", 0))

    def wait(self, *, timeout: float = 86400) -> Self:
        """Waits until each dataset has its copies. Raises `NotReady` if a user must act first; the rule stays."""
        is_first = True
        for _ in self._poll("met", timeout):
            if is_first and self._observed and self._condition("Ready").get("reason") not in ("Protected", "Copying"):
                # The user may have removed the obstacle since the hub last tried.
                with suppress(Forbidden):
                    self._request_work("retry-requested")
            is_first = False
            if not (self._observed and (ready := self._condition("Ready"))):
                continue
            if ready["status"] == "True":
                break
            if ready["reason"] != "Copying":
                raise NotReady(f"CopyRule {self.name!r} cannot be met: {ready['message']}", ready["reason"])
        return self

    def _waiting_for(self) -> str:
        return str(self._condition("Ready").get("message", ""))


def apply_rule(
    hub: Transport, namespace: str, name: str, spec: Json, *, dry_run: bool, may_reselect: bool
) -> CopyRule | RulePlan:
    """Creates a rule or changes the given settings. Giving an existing rule other datasets needs `may_reselect`."""
    given = kinds.COPY_RULE.manifest(namespace, name, spec)
    route = f"{kinds.COPY_RULE.path(namespace, name)}/plan"
    if dry_run:
        return RulePlan._parse(hub.request("POST", route, given, merge=True))
    merged = None
    # A user who may not see the plan may still write the rule.
    with suppress(Forbidden):
        merged = (hub.request("POST", route, given, merge=True)).get("spec")
    with suppress(AlreadyExists):
        return CopyRule._create(hub, kinds.COPY_RULE, {**given, "spec": merged or spec})
    rule = CopyRule._get(hub, kinds.COPY_RULE, namespace, name)
    if not may_reselect and rule.spec["datasets"] != spec["datasets"]:
        message = f"CopyRule {name!r} selects other datasets: use Client.protect() with another name"
        raise AlreadyExists(message, "AlreadyExists", 409)
    return rule.patch({"spec": replacing(rule.spec, merged or {**rule.spec, **spec})})


def protect_locations(
    hub: Transport, namespace: str, name: str, datasets: Any, copies: int, options: RuleOptions, dry_run: bool
) -> CopyRule | RulePlan:
    """Has the hub register the directories and URIs of a rule, and waits for its copies."""
    storages: Any = options.get("storages")
    sources, targets = (() if isinstance(one, Mapping) else one or () for one in (datasets, storages))
    settings: RuleOptions = {**options, "storages": storages if isinstance(storages, Mapping) else None}
    spec = rule_spec(datasets if isinstance(datasets, Mapping) else (), copies, settings)
    rule = {"metadata": {"name": name}, "spec": spec}
    with as_command_failure():
        answer = ask_about(hub, namespace, sources, targets, rule=rule, dryRun=dry_run)
        if dry_run:
            return RulePlan._parse(answer["rulePlan"])
        return CopyRule(hub, kinds.COPY_RULE, answer["rule"]).wait()
