"""Watches that survive lost connections, restarted hubs and compacted history."""

import json
import logging
import math
import time
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing
from typing import Literal

from .._util import Json, async_sleep, backoff
from ..errors import ApiError, Timeout, Unavailable, from_response
from .transport import AsyncTransport

type EventType = Literal["ADDED", "MODIFIED", "DELETED"]

# The hub ends each request after this time, so a longer silence means a dead connection.
REQUEST_SECONDS = 60

log = logging.getLogger("fluvial")


def differences(known: dict[str, Json], current: dict[str, Json]) -> Iterator[tuple[EventType, Json]]:
    """The events that lead from one set of objects, by uid, to another."""
    yield from (("DELETED", item) for uid, item in known.items() if uid not in current)
    for uid, item in current.items():
        if uid not in known:
            yield "ADDED", item
        elif item["metadata"]["resourceVersion"] != known[uid]["metadata"]["resourceVersion"]:
            yield "MODIFIED", item
        elif item.get("status") != known[uid].get("status"):
            # A cluster has fallen silent or returned, which changes its reports without a write.
            yield "MODIFIED", item


async def changes(
    hub: AsyncTransport, path: str, selectors: Json, timeout: float
) -> AsyncGenerator[tuple[EventType, Json], None]:
    deadline, pauses = time.monotonic() + timeout, backoff()
    known: dict[str, Json] = {}
    revision, started = None, False
    while (left := deadline - time.monotonic()) > 0:
        try:
            if revision is None:
                items, revision = await hub.collect(path, **selectors)
                current = {item["metadata"]["uid"]: item for item in items}
                for change, item in differences(known, current):
                    yield change, item
                known, started = current, True
                continue
            seconds = math.ceil(min(left, REQUEST_SECONDS))
            query = {"watch": True, "allowWatchBookmarks": True, "resourceVersion": revision, "timeoutSeconds": seconds}
            async with aclosing(hub.lines(path, seconds + 10, **query, **selectors)) as lines:
                async for line in lines:
                    event = json.loads(line)
                    item = event["object"]
                    if event["type"] == "ERROR":
                        raise from_response(item["code"], json.dumps(item))
                    revision, pauses = item["metadata"]["resourceVersion"], backoff()
                    if event["type"] == "BOOKMARK":
                        continue
                    if event["type"] == "DELETED":
                        known.pop(item["metadata"]["uid"], None)
                    else:
                        known[item["metadata"]["uid"]] = item
                    yield event["type"], item
        except ApiError as error:
            # The hub no longer has this revision, or was restored to an earlier one, so list the objects again.
            if error.code in (410, 504):
                revision = None
            elif not (started and isinstance(error, Unavailable)):
                raise
            log.info("resuming the watch of %s: %s", path, error)
        await async_sleep(max(0, min(next(pauses), deadline - time.monotonic())))
    raise Timeout(f"the watch of {path} reached its timeout of {timeout:g} s")
