"""The addresses of a fleet's hubs: those that the kubeconfig lists, and those learned from the hubs' responses.

Learned addresses are kept in the user's cache directory, which the command line shares.
"""

from __future__ import annotations

import hashlib
import os
import tempfile
from contextlib import suppress
from pathlib import Path

from ._util import Json

# The header with which a request asks for the addresses of the fleet's hubs, and in which the response lists them.
HEADER = "Fluvial-Hubs"
EXTENSION = "fluvial.io/hubs"


class KnownHubs:
    def __init__(self, server: str, cluster: Json) -> None:
        """`cluster` is the kubeconfig's entry for the fleet. If it is empty, only `server` is used."""
        self.current = self._server = server
        self._listed: list[str] = []
        self._learned: list[str] = []
        self._cache: Path | None = None
        with suppress(KeyError, TypeError, StopIteration):
            self._listed = list(
                next(e for e in cluster["extensions"] if e["name"] == EXTENSION)["extension"]["servers"]
            )
        # Cache addresses only if the kubeconfig has the fleet's CA. Without it, nothing would prove that another
        # address belongs to the same fleet.
        if authority := cluster.get("certificate-authority-data") or cluster.get("certificate-authority"):
            folder = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
            self._cache = Path(folder, "fluvial/hubs", hashlib.sha256(f"{server}\n{authority}".encode()).hexdigest())
            with suppress(OSError, ValueError):
                self._learned = self._cache.read_text().splitlines()

    def all(self) -> list[str]:
        """The URLs of all known hubs, without duplicates. The kubeconfig's own server comes first."""
        urls = (str(url).rstrip("/") for url in [self._server, *self._learned, *self._listed])
        return list(dict.fromkeys(url for url in urls if url.startswith("https://")))

    def leave(self, url: str) -> None:
        """Sends further requests to the hub that follows `url` in the list."""
        urls = self.all()
        self.current = urls[(urls.index(url) + 1) % len(urls) if url in urls else 0]

    def learn(self, addresses: str) -> None:
        """Remembers the comma-separated addresses from a hub's response, and saves them in the cache file."""
        urls = [url for address in addresses.split(",") if address and (url := f"https://{address}") != self._server]
        if not self._cache or urls == self._learned:
            return
        self._learned = urls
        # If the cache file cannot be written, only this process knows the addresses.
        with suppress(OSError):
            self._cache.parent.mkdir(parents=True, exist_ok=True)
            with tempfile.NamedTemporaryFile("w", dir=self._cache.parent, delete=False) as part:
                part.write("\n".join(urls))
            os.replace(part.name, self._cache)
