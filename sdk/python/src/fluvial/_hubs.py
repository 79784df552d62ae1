"""The other hubs of a kubeconfig's fleet: those that it lists, and those that a hub has named since.

What hubs name is kept in the user's cache directory, which the command line shares.
"""

from __future__ import annotations

import hashlib
import os
import tempfile
from contextlib import suppress
from pathlib import Path

from ._util import Json

# Asks the hub for the fleet's addresses, and carries them in the response.
HEADER = "Fluvial-Hubs"
EXTENSION = "fluvial.io/hubs"


class KnownHubs:
    def __init__(self, server: str, cluster: Json) -> None:
        """`cluster` is the kubeconfig's entry; empty to use `server` alone."""
        self.current = self._server = server
        self._listed: list[str] = []
        self._learned: list[str] = []
        self._cache: Path | None = None
        with suppress(KeyError, TypeError, StopIteration):
            self._listed = list(
                next(e for e in cluster["extensions"] if e["name"] == EXTENSION)["extension"]["servers"]
            )
        # Without the fleet's own CA, nothing would show that another address is of the same fleet.
        if authority := cluster.get("certificate-authority-data") or cluster.get("certificate-authority"):
            folder = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
            self._cache = Path(folder, "fluvial/hubs", hashlib.sha256(f"{server}\n{authority}".encode()).hexdigest())
            with suppress(OSError, ValueError):
                self._learned = self._cache.read_text().splitlines()

    def all(self) -> list[str]:
        """Every hub once, the kubeconfig's own first."""
        urls = (str(url).rstrip("/") for url in [self._server, *self._learned, *self._listed])
        return list(dict.fromkeys(url for url in urls if url.startswith("https://")))

    def leave(self, url: str) -> None:
        """Sends further requests to the hub after this one."""
        urls = self.all()
        self.current = urls[(urls.index(url) + 1) % len(urls) if url in urls else 0]

    def learn(self, addresses: str) -> None:
        """Remembers the addresses that a hub has named, separated by commas."""
        urls = [url for address in addresses.split(",") if address and (url := f"https://{address}") != self._server]
        if not self._cache or urls == self._learned:
            return
        self._learned = urls
        # Without a writable home directory, they are known only to this process.
        with suppress(OSError):
            self._cache.parent.mkdir(parents=True, exist_ok=True)
            with tempfile.NamedTemporaryFile("w", dir=self._cache.parent, delete=False) as part:
                part.write("\n".join(urls))
            os.replace(part.name, self._cache)
