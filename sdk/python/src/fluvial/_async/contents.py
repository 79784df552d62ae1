"""Waits for what agents read from a dataset's files after a scan: their tables, and on request their digests."""

import math
import time
import uuid
import warnings

from .._util import Json, async_sleep, backoff, callers_level
from ..errors import FluvialWarning, Timeout
from .resource import AsyncResource

# The longest time for which the hub holds back an answer.
MAX_WAIT_SECONDS = 10


async def described(dataset: AsyncResource, timeout: float, **query: str | None) -> Json:
    """The hub's answer about a dataset, as soon as its contents are no longer pending, or else at the deadline."""
    deadline = time.monotonic() + timeout
    pauses = backoff()
    while True:
        wait = math.floor(max(0, min(deadline - time.monotonic(), MAX_WAIT_SECONDS, dataset._hub.timeout / 2)))
        answer = await dataset._hub.request("GET", f"{dataset._path}/about", wait=wait or None, **query)
        if answer["contentsState"] != "Pending" or (left := deadline - time.monotonic()) <= 0:
            return answer
        await async_sleep(min(next(pauses), left))


async def request_digests(dataset: AsyncResource) -> str:
    """Requests a scan, and the digests of the files that it finds. Returns the request's ID."""
    request = str(uuid.uuid4())
    annotations = dict.fromkeys(("fluvial.io/rescan-requested", "fluvial.io/digests-requested"), request)
    await dataset.patch({"metadata": {"annotations": annotations}})
    return request


async def wait_for_digests(dataset: AsyncResource, request: str, timeout: float) -> None:
    """Waits until a request is handled, or a later one. Warns if some files got no digest."""
    problem = ""
    try:
        async for _ in dataset._poll("read", timeout):
            contents = dataset.status.get("contents", {})
            problem = contents.get("digestsProblem", "")
            latest = dataset.manifest["metadata"].get("annotations", {}).get("fluvial.io/digests-requested", request)
            if contents.get("digestsHandled") in (request, latest):
                break
    except Timeout as error:
        raise Timeout(f"the digests of {dataset.name!r} are not computed yet: {problem or error}") from None
    if problem:
        warnings.warn(problem, FluvialWarning, stacklevel=callers_level())
