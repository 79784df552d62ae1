"""Reads manifests from YAML text."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any

import yaml

# What aliases may add to one document: the hub's limit for a request's body.
MAX_EXPANSION = 3 * 512 * 1024


class _Loader(yaml.SafeLoader):
    """A YAML loader that keeps timestamps as text, as Kubernetes does, and measures a document before it builds it."""

    def construct_document(self, node: yaml.Node) -> Any:
        written = node.end_mark.index - node.start_mark.index
        if _expanded_size(node, {}) > written + MAX_EXPANSION:
            raise ValueError(
                f"the manifest at line {node.start_mark.line + 1}: its aliases expand to more than "
                f"{MAX_EXPANSION} bytes, which is the limit for one object"
            )
        return super().construct_document(node)


_Loader.add_constructor("tag:yaml.org,2002:timestamp", lambda _, node: node.value)


def _expanded_size(node: yaml.Node, known: dict[yaml.Node, float]) -> float:
    """The least number of characters in which a node could be written without aliases."""
    if isinstance(node, yaml.ScalarNode):
        return max(1, len(node.value))
    if node not in known:
        # A node that contains itself has no end.
        known[node] = math.inf
        children = [part for pair in node.value for part in pair] if isinstance(node, yaml.MappingNode) else node.value
        known[node] = 1.0 + sum(_expanded_size(child, known) for child in children)
    return known[node]


def load_manifests(text: str) -> Iterator[Any]:
    """The documents of a text, without the empty ones."""
    return filter(None, yaml.load_all(text, _Loader))
