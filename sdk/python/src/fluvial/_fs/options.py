"""The keyword arguments of the file system and its calls.

Unknown arguments are refused, because a misspelt `version` must not silently give the newest data.
"""

from collections.abc import Mapping
from typing import Any

import fsspec

from .._versions import reference

VERSION_OPTIONS = ("version", "root", "version_id")
# The arguments that fsspec and its users pass to any file system. They are accepted, since none changes which bytes are
# read.
HINTS = frozenset(
    {"asynchronous", "loop", "batch_size", "max_concurrency", "callback", "auto_mkdir", "version_aware"}
    | {"use_listings_cache", "listings_expiry_time", "max_paths", "skip_instance_cache", "refresh"}
    | {"block_size", "blocksize", "default_block_size", "cache_type", "default_cache_type", "cache_options", "size"}
    | {"buffering", "compression", "encoding", "errors", "newline"}
    | {"detail", "withdirs", "maxdepth", "recursive", "topdown", "on_error"}
)


def version_in(options: Mapping[str, Any]) -> str | None:
    """The version that the options name, if any. Raises `TypeError` for an unknown option."""
    versions = set()
    for name, value in options.items():
        if name in VERSION_OPTIONS and value is not None:
            versions.add(reference(value))
        elif value is not None and name not in HINTS and not _is_for_another_protocol(name, value):
            raise TypeError(
                f"fluvial:// has no option {name!r}: it takes version, and as storage options also kubeconfig, "
                "context, server, token, token_file and ca_file"
            )
    if len(versions) > 1:
        raise ValueError(f"the options name several versions: {', '.join(sorted(versions))}")
    return versions.pop() if versions else None


def _is_for_another_protocol(name: str, value: object) -> bool:
    return isinstance(value, Mapping) and name != "fluvial" and name in fsspec.available_protocols()
