"""A MinIO server, and the few S3 requests that the test makes itself."""

import base64
import hashlib
import hmac
import http.client
import shutil
import time
from pathlib import Path
from urllib.parse import quote
from xml.etree import ElementTree

from .processes import Server, SetupError, environment, free_port, within

ACCESS_KEY, SECRET_KEY = "sequences", "sequences-secret"
Headers = list[tuple[str, str]]


class Minio:
    def __init__(self, directory: Path, secret_key: str = SECRET_KEY) -> None:
        program = shutil.which("minio")
        if not program:
            raise SetupError("minio is not on PATH: run `just sequences`, which installs it")
        directory.mkdir()
        self.data, self.port = directory / "data", free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.secret_key = secret_key
        settings = {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "MINIO_CI_CD": "1"}
        settings["MINIO_KMS_SECRET_KEY"] = f"sequences:{base64.b64encode(bytes(32)).decode()}"
        env = environment(directory, MINIO_ROOT_USER=ACCESS_KEY, MINIO_ROOT_PASSWORD=secret_key, **settings)
        command = [program, "server", "--quiet", "--address", f"127.0.0.1:{self.port}", str(self.data)]
        self.server = Server(command, env, directory / "log")

    def start(self) -> None:
        def is_ready() -> bool:
            try:
                return self.send("HEAD", "/no-such-bucket")[0] == 404
            except OSError:
                return False

        self.server.start()
        if not within(120, is_ready):
            raise SetupError(f"MinIO did not start: {self.server.log.read_text()}")

    def request(self, method: str, path: str, query: str = "", body: bytes = b"") -> bytes | None:
        """The body of the response, or None if there is no such object."""
        status, answer, _ = self.send(method, path, query, body)
        if status >= 300 and status != 404:
            raise SetupError(f"MinIO answered {method} {path} with {status}: {answer!r}")
        return None if status == 404 else answer

    def send(
        self, method: str, path: str, query: str = "", body: bytes = b"", mtime: int | None = None
    ) -> tuple[int, bytes, Headers]:
        now, path = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), quote(path)
        scope, digest = f"{now[:8]}/us-east-1/s3/aws4_request", hashlib.sha256(body).hexdigest()
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        if mtime is not None:
            headers["x-amz-meta-mtime"] = str(mtime)
        names = ";".join(headers)
        canonical = "\n".join([method, path, query, *(f"{k}:{v}" for k, v in headers.items()), "", names, digest])
        text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()])
        signature = f"AWS4{self.secret_key}".encode()
        for part in [*scope.split("/"), text]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        )
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            connection.request(method, f"{path}?{query}" if query else path, body, headers)
            response = connection.getresponse()
            return response.status, response.read(), response.getheaders()
        finally:
            connection.close()


class Bucket:
    def __init__(self, minio: Minio, name: str) -> None:
        self.minio, self.name = minio, name
        self._by_etag: dict[str, bytes] = {}
        minio.request("PUT", f"/{name}")

    def read(self) -> dict[str, bytes]:
        """Every object but directory markers."""
        listing = ElementTree.fromstring(self.minio.request("GET", f"/{self.name}", "list-type=2") or b"")
        if listing.findtext("{*}IsTruncated") == "true":
            raise SetupError(f"bucket {self.name} has more than one page of objects")
        objects = {}
        for entry in listing.findall("{*}Contents"):
            key, etag = entry.findtext("{*}Key", ""), entry.findtext("{*}ETag", "")
            if key.endswith("/"):
                continue
            body = self._by_etag.get(etag) or self.minio.request("GET", f"/{self.name}/{key}")
            if body is not None:
                objects[key] = self._by_etag[f'"{hashlib.md5(body).hexdigest()}"'] = body
        return objects

    def put(self, key: str, body: bytes) -> None:
        self.minio.request("PUT", f"/{self.name}/{key}", body=body)

    def delete(self, key: str) -> None:
        self.minio.request("DELETE", f"/{self.name}/{key}")
