"""Chooses the proxy for a hub, by the same rules as the command line."""

from __future__ import annotations

import urllib.request
from contextlib import suppress
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit

_THIS_MACHINE = ["127.0.0.0/8", "::1"]


def proxy_for(server: str) -> str | None:
    """The proxy for a URL: `HTTPS_PROXY`, except for this machine and the hosts in `NO_PROXY`."""
    url = urlsplit(server)
    host = url.hostname or ""
    proxies = urllib.request.getproxies()
    proxy = proxies.get("https")
    # `proxy_bypass` also knows the exceptions in the settings of macOS and Windows.
    if not proxy or host == "localhost" or urllib.request.proxy_bypass(host):
        return None
    entries = _THIS_MACHINE + proxies.get("no", "").lower().split(",")
    if any(_matches(entry.strip(), host, url.port or 443) for entry in entries):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _matches(entry: str, host: str, port: int) -> bool:
    if entry == "*":
        return True
    if entry.count(":") == 1 or entry.startswith("["):
        entry = entry.removesuffix(f":{port}").strip("[]")
    try:
        address = ip_address(host)
    except ValueError:
        if entry.startswith("*."):
            return host.endswith(entry[1:])
        domain = entry.lstrip(".")
        return bool(domain) and f".{host}".endswith(f".{domain}")
    with suppress(ValueError):
        return address in ip_network(entry, strict=False)
    return False
