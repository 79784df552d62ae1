"""The SDK's exceptions. Arguments that cannot be right raise the usual `TypeError` or `ValueError` instead."""

import json
from collections.abc import Mapping


class FluvialError(Exception):
    """The base of all exceptions here.

    Attributes:
        reason: The hub's machine-readable reason, such as `AlreadyExists` or `NoSpace`, if it gave one.

    """

    def __init__(self, message: str, reason: str = "") -> None:
        super().__init__(message)
        self.reason = reason


class ConfigError(FluvialError):
    """The settings lead to no usable hub or program."""


class Timeout(FluvialError, TimeoutError):
    """A wait ran out of time. The work goes on."""


class NotReady(FluvialError):
    """A source, storage, repository, cache or mount cannot be used."""


class OperationFailed(FluvialError):
    """An operation ended without success. For a process, the message ends with its last output."""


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


class Unavailable(ApiError):
    """The hub is unreachable or overloaded. Trying again later may help."""


class FluvialWarning(UserWarning):
    """A warning from the hub, such as that copies of a deleted dataset remain."""


_BY_CODE: dict[int, type[ApiError]] = {
    401: Unauthorized,
    403: Forbidden,
    404: NotFound,
    409: Conflict,
    **dict.fromkeys((400, 413, 422), Invalid),
    **dict.fromkeys((429, 502, 503, 504), Unavailable),
}


def from_response(code: int, body: bytes | str) -> ApiError:
    """The exception for an error response, which is no `Status` object if it comes from a proxy."""
    try:
        status = json.loads(body)
        message, reason = status["message"], status.get("reason", "")
        causes = (status.get("details") or {}).get("causes") or []
        fields = {cause["field"]: cause["message"] for cause in causes if cause.get("field")}
    except (ValueError, KeyError, TypeError, AttributeError):
        message, reason, fields = f"the server answered with HTTP status {code}", "", {}
    error = AlreadyExists if reason == "AlreadyExists" else _BY_CODE.get(code, ApiError)
    return error(message, reason, code, fields)
