"""Stand-ins for three clouds on loopback ports, whose URLs are printed in one line.

R2 is a proxy for MinIO that takes only R2's regions and has no object tags. Azure is a proxy for Azurite that wants
the token of `az`. GCS has the bucket `archive` and a token service, and also writes each object into a folder.

Arguments: the URL of MinIO, the URL of Azurite, a SAS token for Azurite, and that folder.
"""

import base64
import hashlib
import http.client
import itertools
import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import ClassVar
from urllib.parse import parse_qsl, unquote, urlsplit

MINIO, AZURITE, SAS, FOLDER = sys.argv[1:]
TOKEN = "Bearer valid"


class Handler(BaseHTTPRequestHandler):
    def serve(self, body):
        raise NotImplementedError

    def do_GET(self):
        self.serve(self.rfile.read(int(self.headers.get("content-length", 0))))

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET  # noqa: N815

    def log_message(self, *_):
        pass

    def answer(self, status, body=b"", headers=None):
        self.send_response_only(status)
        for name, value in {"content-length": len(body), **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def refuse(self, status, code):
        self.answer(status, f"<Error><Code>{code}</Code></Error>".encode())

    def forward(self, server, path, body):
        connection = http.client.HTTPConnection(urlsplit(server).netloc)
        connection.request(self.command, path, body, dict(self.headers))
        response = connection.getresponse()
        headers = {name.lower(): value for name, value in response.getheaders()}
        for name in ("transfer-encoding", "connection", "keep-alive"):
            headers.pop(name, None)
        self.answer(response.status, response.read(), headers)


class R2(Handler):
    def serve(self, body):
        signature = self.headers.get("authorization", "")
        if "/auto/s3/" not in signature and "/us-east-1/s3/" not in signature:
            self.refuse(400, "InvalidRegionName")
        elif "?tagging" in self.path:
            self.refuse(501, "NotImplemented")
        else:
            self.forward(MINIO, self.path, body)


class Azure(Handler):
    def serve(self, body):
        if self.headers.get("authorization") != TOKEN:
            self.refuse(401, "InvalidAuthenticationInfo")
        else:
            del self.headers["authorization"]
            self.forward(AZURITE, self.path + ("&" if "?" in self.path else "?") + SAS, body)


class Gcs(Handler):
    objects: ClassVar = {}
    uploads: ClassVar = {}
    numbers = itertools.count(1)

    def json(self, status, value):
        self.answer(status, json.dumps(value).encode())

    def store(self, name, resource, data):
        generation = str(next(self.numbers))
        fields = {"name": name, "size": str(len(data)), "generation": generation, "updated": "2026-01-01T00:00:00Z"}
        self.objects[name] = (resource | fields, data)
        Path(FOLDER, name).parent.mkdir(parents=True, exist_ok=True)
        Path(FOLDER, name).write_bytes(data)
        return resource | fields

    def serve(self, body):
        url = urlsplit(self.path)
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        if url.path == "/token" and b"refresh_token=valid" in body:
            self.json(200, {"access_token": "valid", "expires_in": 3600})
        elif url.path == "/token":
            self.json(400, {"error": "invalid_grant"})
        elif self.headers.get("authorization") != TOKEN:
            self.refuse(401, "AuthenticationRequired")
        elif url.path == "/upload/storage/v1/b/archive/o":
            self.insert(query["name"], body)
        elif url.path == "/storage/v1/b/archive/o":
            names = sorted(name for name in list(self.objects) if name.startswith(query.get("prefix", "")))
            self.json(200, {"items": [self.objects[name][0] for name in names if name >= query.get("startOffset", "")]})
        elif url.path.startswith("/storage/v1/b/archive/o/"):
            self.existing(unquote(url.path.split("/o/", 1)[1]), query)
        elif "uploads" in query or "uploadId" in query:
            self.in_parts(unquote(url.path.removeprefix("/archive/")), query, body)
        else:
            self.refuse(501, "NotImplemented")

    def insert(self, name, body):
        boundary = self.headers["content-type"].split("boundary=")[1]
        described, data = (part.split(b"\r\n\r\n", 1)[1][:-2] for part in body.split(f"--{boundary}".encode())[1:3])
        resource = json.loads(described)
        if base64.b64decode(resource["md5Hash"]) == hashlib.md5(data).digest():
            self.json(200, self.store(name, resource, data))
        else:
            self.refuse(400, "BadDigest")

    def existing(self, name, query):
        if name not in self.objects:
            return self.refuse(404, "notFound")
        resource, data = self.objects[name]
        if self.command == "DELETE":
            del self.objects[name]
            Path(FOLDER, name).unlink()
            return self.answer(204)
        if query.get("alt") != "media":
            return self.json(200, resource)
        if "range" not in self.headers:
            return self.answer(200, data)
        first, last = map(int, self.headers["range"].removeprefix("bytes=").split("-"))
        part = data[first : last + 1]
        return self.answer(206, part, {"content-range": f"bytes {first}-{first + len(part) - 1}/{len(data)}"})

    def in_parts(self, name, query, body):
        if "uploads" in query:
            prefix = "x-goog-meta-"
            metadata = {
                key.removeprefix(prefix): value for key, value in self.headers.items() if key.startswith(prefix)
            }
            self.uploads[name] = ({"metadata": metadata, "contentType": self.headers["content-type"]}, {})
            return self.answer(200, b"<Result><UploadId>1</UploadId></Result>")
        resource, parts = self.uploads[name]
        if self.command == "PUT":
            parts[int(query["partNumber"])] = body
            return self.answer(200, headers={"etag": f'"{hashlib.md5(body).hexdigest()}"'})
        stored = self.store(name, resource, b"".join(parts[number] for number in sorted(parts)))
        return self.answer(200, b"<CompleteMultipartUploadResult/>", {"x-goog-generation": stored["generation"]})


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, request, client_address):
        # A client that has its answer to one request may drop the others.
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)


servers = [Server(("127.0.0.1", 0), handler) for handler in (R2, Gcs, Azure)]
r2, gcs, azure = (f"http://127.0.0.1:{server.server_port}" for server in servers)
print(r2, gcs, azure + urlsplit(AZURITE).path, flush=True)
for server in servers:
    threading.Thread(target=server.serve_forever).start()
