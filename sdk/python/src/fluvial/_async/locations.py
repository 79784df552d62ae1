"""Sends directories and URIs to the hub, which decides what they mean.

Keys from the environment go only to a fleet that `fluvial up` runs on this machine. On a shared fleet, other people
could read them.
"""

import os
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from .. import _host
from .. import _kinds as kinds
from .._specs import Backend, BackendOptions, Places, as_arguments
from .._util import Json, callers_level, compact
from ..errors import CommandFailed, ConfigError, FluvialError, FluvialWarning, from_response
from .transport import AsyncTransport

# The command line has the same lists.
_SETTINGS = (
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS",
    "AWS_REGION",
    "AWS_DEFAULT_REGION",
)
_CLOUD_PREFIXES = (
    "AWS_",
    "AZURE_",
    "IDENTITY_ENDPOINT",
    "IDENTITY_HEADER",
    "GOOGLE_",
    "CLOUDSDK_",
    "GCE_METADATA_",
    "NO_GCE_CHECK",
    "STORAGE_EMULATOR_HOST",
    "ALIBABA_CLOUD_",
    "OSS_",
)


async def ask_about(
    hub: AsyncTransport,
    namespace: str,
    sources: Places,
    targets: Places,
    options: BackendOptions | None = None,
    *,
    timeout: float | None = None,
    **fields: Any,
) -> Json:
    """Sends a request for locations, warns of what the hub warns, and returns the hub's answer."""
    backend = Backend("", options)
    request = compact(
        sources=[_real(source) for source in as_arguments(sources)],
        targets=[_real(target) for target in as_arguments(targets)],
        machine=_host.machine(),
        environment=variables_to_send(await _is_own_fleet(hub)),
        options=backend.plain,
        secretOptions=backend.credentials,
        **fields,
    )
    response = await hub.send("POST", kinds.locations(namespace), request, timeout=timeout)
    answer: Json = response.json()
    # The hub begins to answer a long dry run before it knows the outcome.
    if answer.get("kind") == "Status":
        raise from_response(answer["code"], response.content)
    for warning in answer.get("warnings", []):
        warnings.warn(warning, FluvialWarning, stacklevel=callers_level())
    return answer


@contextmanager
def as_command_failure() -> Iterator[None]:
    """Turns a failure into `CommandFailed`, which is what the methods that take locations raise."""
    try:
        yield
    except (CommandFailed, ConfigError):
        raise
    except FluvialError as error:
        raise CommandFailed(str(error), error.reason) from error


def variables_to_send(is_own_fleet: bool) -> dict[str, str]:
    """The variables from which the hub takes servers and identities."""
    given = {name: value for name, value in os.environ.items() if value}
    if not is_own_fleet:
        return {name: given[name] for name in _SETTINGS if name in given}
    names = [name for name in given if name.startswith(_CLOUD_PREFIXES) or name in ("HOME", "PATH")]
    return {name: given[name] for name in names} | {"PWD": os.getcwd()}


async def _is_own_fleet(hub: AsyncTransport) -> bool:
    clusters, _ = await hub.collect(kinds.CLUSTER.collection(""), visible="true")
    machine = _host.machine()
    return bool(machine) and any(
        cluster["metadata"].get("annotations", {}).get("fluvial.io/local-identity") == "true"
        and cluster.get("status", {}).get("machine") == machine
        for cluster in clusters
    )


def _real(argument: str) -> str:
    scheme, is_uri, path = argument.partition("://")
    if not is_uri or scheme not in ("file", "local"):
        return argument
    real = os.path.realpath(path)
    return f"file://{real}/" if path.endswith("/") and real != "/" else f"file://{real}"
