"""The SDK's exceptions. Arguments that cannot be right raise the usual `TypeError` or `ValueError` instead."""

# Files raise `OSError`s. `NoSuchVersion`, `VersionGone` and `SourceChanged` are both. After `SourceChanged`, call
# `rescan()`. `Unavailable` comes only after the retries that were safe.

import json
import re
from collections.abc import Mapping
from errno import EIO

# The hub's messages name CLI commands and flags, which are translated to the SDK's terms. A command in backquotes that
# is not listed here stays as it is.
_ADVICE = re.compile(
    r"`fluvial dataset (versions|rescan|report|untag|remove-copy|set-source|ls)\b[^`]*`|`[^`]*`|(?<= )--("
    r"force|take-over|repair|allow-(?:empty|stale|left-out|loss)|keep-foreign|delete-(?:before|foreign)|server-side|"
    r"relocate-tables|source-lost|read-source|restore-archived|remove-copies|no-delete|follow-links|dry-run)\b(?![=-])|"
    r"(?<= )--(max-delete|max-cost|path|deadline|keep)\b(?![=-])(?: (\d+|N)\b)?"
)


def _in_python_words(found: re.Match[str]) -> str:
    command, switch, option, value = (part and part.replace("-", "_") for part in found.groups())
    if command:
        return f"the dataset's {command}()"
    return f"{switch}=True" if switch else f"{option}={value or ''}" if option else found[0]


class FluvialError(Exception):
    """The base of all exceptions here.

    Attributes:
        reason: The hub's machine-readable reason, such as `AlreadyExists` or `NoSpace`, if it gave one.

    """

    def __init__(self, message: str, reason: str = "") -> None:
        super().__init__(_ADVICE.sub(_in_python_words, message))
        self.reason = reason


class ConfigError(FluvialError):
    """The settings are invalid, or the hub or the CLI that they name cannot be used."""


class Timeout(FluvialError, TimeoutError):
    """A wait ran out of time. The work goes on."""


class NotReady(FluvialError):
    """A source, storage, repository, cache or mount cannot be used, or a rule cannot be met."""


class CommandFailed(FluvialError):
    """`Client.sync`, or another method that does the work of a whole `fluvial` command, has failed."""


class OperationFailed(FluvialError):
    """An operation ended without success. The text has its causes and notes, or the last output of a process."""


class OperationCancelled(OperationFailed):
    """An operation was cancelled."""


class ApiError(FluvialError):
    """A request failed.

    Attributes:
        code: The HTTP status, or 0 if there was no response.
        fields: The problem with each invalid field, by its path.

    """

    def __init__(self, message: str, reason: str = "", code: int = 0, fields: Mapping[str, str] | None = None) -> None:
        super().__init__(message, reason)
        self.code = code
        self.fields = dict(fields or {})


class Invalid(ApiError):
    """The object or statement is wrong."""


class Unauthorized(ApiError):
    """The credentials are missing, expired or revoked."""


class Forbidden(ApiError):
    """The user lacks a permission, or a quota is used up."""


class NotFound(ApiError):
    """The object does not exist."""


class Conflict(ApiError):
    """The change conflicts with the object's current state."""


class AlreadyExists(Conflict):
    """The name is taken."""


class NoSuchVersion(NotFound, OSError):
    """The dataset has no such version. It is not a `FileNotFoundError`, which `glob` would treat as no matches."""


class VersionGone(ApiError, OSError):
    """The version is known, but no copy of its files is left."""

    errno = EIO


class SourceChanged(Conflict, OSError):
    """A file has changed at its source, and is no longer that of the version being read."""

    errno = EIO


class Unavailable(ApiError):
    """The hub is unreachable or overloaded. Trying again later may help."""


class FluvialWarning(UserWarning):
    """A warning from the hub, such as that copies of a deleted dataset remain."""


_BY_REASON: dict[str, type[ApiError]] = {
    error.__name__: error for error in (AlreadyExists, NoSuchVersion, SourceChanged, VersionGone)
}
_BY_CODE: dict[int, type[ApiError]] = {
    401: Unauthorized,
    403: Forbidden,
    404: NotFound,
    409: Conflict,
    **dict.fromkeys((400, 413, 422), Invalid),
    **dict.fromkeys((429, 502, 503, 504), Unavailable),
}


def from_response(code: int, body: bytes | str) -> ApiError:
    """The exception for an error response. The body is a `Status` object, unless it comes from a proxy."""
    try:
        status = json.loads(body)
        message, reason = status["message"], status.get("reason", "")
        causes = (status.get("details") or {}).get("causes") or []
        fields = {cause["field"]: cause["message"] for cause in causes if cause.get("field")}
        if any(cause.get("reason") == "NoSuchVersion" for cause in causes):
            reason = "NoSuchVersion"
    except (ValueError, KeyError, TypeError, AttributeError):
        message, reason, fields = f"the server answered with HTTP status {code}", "", {}
    error = _BY_REASON.get(reason) or _BY_CODE.get(code, ApiError)
    if error is SourceChanged and "rescan" in message and not re.search(r"rescan\(\)|`fluvial dataset rescan", message):
        message += ", or call the dataset's rescan()"
    return error(message, reason, code, fields)
