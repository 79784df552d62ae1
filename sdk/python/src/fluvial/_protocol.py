"""The protocol number, which the SDK and a hub must share."""

import httpx2

# The same as `PROTOCOL` in model/base/src/compatibility.rs.
PROTOCOL = 2
PROTOCOL_HEADER = "Fluvial-Protocol"
# The number of a hub that states none.
UNSTATED = 1
# The path that hubs of every protocol answer, and the part of the answer that tells a hub from a Kubernetes API server.
VERSION_PATH = "/version"
VERSION_MARK = "+fluvial"


def mismatch(server: str, response: httpx2.Response) -> str | None:
    """Says which side to upgrade, if the response is from a hub with another number, which has changed nothing.

    A response without a number is from a hub of protocol 1 only if it is a success, because an error may be a proxy's.
    Such a hub has carried out a write, so that response is accepted too.
    """
    stated, request = response.headers.get(PROTOCOL_HEADER, ""), response.request
    if not stated:
        if not response.is_success or request.method != "GET":
            return None
        if request.url.path.endswith(VERSION_PATH) and response.is_closed and VERSION_MARK not in response.text:
            return None
    number = int(stated) if stated.isdecimal() else UNSTATED
    if number == PROTOCOL:
        return None
    hub, sdk = f"the hub at {server}", "the Python SDK"
    older = hub if number < PROTOCOL else sdk
    return f"{hub} uses protocol {number}, but {sdk} uses protocol {PROTOCOL}: upgrade {older}"
