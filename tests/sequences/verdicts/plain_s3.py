"""A small S3 server in this process. Like S3 and unlike MinIO, it takes every key and every storage class.

It can refuse tags and single keys, and can hold a request, so that a kill or a pause arrives in the middle of a pass.
It checks no signatures, and has no versions, locks or uploads in parts.
"""

import base64
import hashlib
import re
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, quote, unquote
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from ..s3 import SECRET_KEY

Fields = dict[str, str]
Reply = tuple[int, Fields, bytes]
STORED_HEADER = re.compile(
    "x-amz-meta-.*|x-amz-storage-class|x-amz-website-redirect-location|cache-control|expires"
    "|content-(type|encoding|disposition|language)"
)
CRC_HEADER = "x-amz-checksum-crc64nvme"
# Far below S3's 1,000, so that small buckets have several pages too.
PAGE_KEYS = 17
# The key with which the test itself signs. Its requests are never refused or held.
JUDGE_KEY = "judge"


def _crc_table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [value >> 1 ^ (0x9A6C9329AC4BC9B5 if value & 1 else 0) for value in table]
    return table


CRC_TABLE = _crc_table()


def crc64(body: bytes) -> str:
    ones = value = 2**64 - 1
    for byte in body:
        value = CRC_TABLE[(value ^ byte) & 255] ^ value >> 8
    return base64.b64encode((value ^ ones).to_bytes(8, "big")).decode()


def error(status: int, code: str) -> Reply:
    return status, {}, f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode()


def document(root: str, content: str) -> Reply:
    return 200, {"content-type": "application/xml"}, f"<{root}>{content}</{root}>".encode()


def elements(**values: object) -> str:
    return "".join(f"<{name}>{escape(str(value))}</{name}>" for name, value in values.items())


@dataclass
class Object:
    body: bytes
    headers: Fields
    tags: Fields
    written: float = field(default_factory=time.time)

    @property
    def etag(self) -> str:
        return f'"{hashlib.md5(self.body).hexdigest()}"'

    @property
    def modified(self) -> str:
        return time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(self.written))


@dataclass(frozen=True)
class Request:
    method: str
    bucket: str
    key: str
    query: Fields
    headers: Fields
    body: bytes


class PlainS3:
    secret_key = SECRET_KEY

    def __init__(self) -> None:
        self.buckets: dict[str, dict[str, Object]] = {}
        self.refuses_tags = False
        # Writes of the keys that end with one of these are denied.
        self.refused_keys: set[str] = set()
        # Called before each of Fluvial's reads and writes of an object.
        self.before_transfer: Callable[[], None] = lambda: None
        self._lock = threading.Lock()
        self._server = _Server(self)
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()

    def answer(self, request: Request) -> Reply:
        if f"Credential={JUDGE_KEY}/" not in request.headers.get("authorization", ""):
            if request.key and request.method in ("GET", "PUT") and ".fluvial-" not in request.key:
                self.before_transfer()
            if request.method == "PUT" and self._denies(request):
                return error(403, "AccessDenied")
        with self._lock:
            if request.method == "PUT" and not request.key:
                self.buckets.setdefault(request.bucket, {})
                return 200, {}, b""
            if request.bucket not in self.buckets:
                return error(404, "NoSuchBucket")
            return self._object(request) if request.key else self._bucket(request)

    def _denies(self, request: Request) -> bool:
        has_tags = "tagging" in request.query or bool(request.headers.get("x-amz-tagging"))
        if request.headers.get("x-amz-tagging-directive") != "REPLACE" and (original := self._original(request)):
            has_tags = bool(original.tags)
        return (self.refuses_tags and has_tags) or request.key.endswith(tuple(self.refused_keys))

    def _original(self, request: Request) -> Object | None:
        bucket, _, key = unquote(request.headers.get("x-amz-copy-source", "")).removeprefix("/").partition("/")
        return self.buckets.get(bucket, {}).get(key)

    def _bucket(self, request: Request) -> Reply:
        if request.method == "HEAD":
            return 200, {}, b""
        if "list-type" in request.query:
            return self._page(request)
        if "uploads" in request.query:
            return document("ListMultipartUploadsResult", "")
        return error(501, "NotImplemented")

    def _page(self, request: Request) -> Reply:
        objects = self.buckets[request.bucket]
        query = request.query
        prefix = query.get("prefix", "")
        delimiter = query.get("delimiter", "")
        after = bytes.fromhex(query.get("continuation-token", "")).decode() or query.get("start-after", "")
        is_encoded = query.get("encoding-type") == "url"
        rows = {}
        for key in sorted(key for key in objects if key.startswith(prefix) and key > after):
            end = key.find(delimiter, len(prefix)) if delimiter else -1
            name = key if end < 0 else key[: end + len(delimiter)]
            shown = quote(name) if is_encoded else name
            found = objects[key]
            if end < 0:
                storage_class = found.headers.get("x-amz-storage-class", "STANDARD")
                facts = elements(ETag=found.etag, Size=len(found.body), LastModified=found.modified)
                rows[name] = f"<Contents>{elements(Key=shown, StorageClass=storage_class)}{facts}</Contents>"
            elif name != after:
                rows[name] = f"<CommonPrefixes>{elements(Prefix=shown)}</CommonPrefixes>"
        names = list(rows)[: min(int(query.get("max-keys", PAGE_KEYS)), PAGE_KEYS)]
        is_truncated = 0 < len(names) < len(rows)
        head = elements(Name=request.bucket, KeyCount=len(names), IsTruncated=str(is_truncated).lower())
        head += elements(EncodingType="url") if is_encoded else ""
        head += elements(NextContinuationToken=names[-1].encode().hex()) if is_truncated else ""
        return document("ListBucketResult", head + "".join(rows[name] for name in names))

    def _object(self, request: Request) -> Reply:
        objects = self.buckets[request.bucket]
        found = objects.get(request.key)
        if request.method == "POST" or request.query.keys() - {"tagging", "x-id"}:
            return error(501, "NotImplemented")
        if "tagging" in request.query:
            return _tagging(request, found) if found else error(404, "NoSuchKey")
        if found and request.headers.get("if-match", found.etag).strip('"') != found.etag.strip('"'):
            return error(412, "PreconditionFailed")
        if request.method == "DELETE":
            objects.pop(request.key, None)
            return 204, {}, b""
        if request.method != "PUT":
            return _read(request, found) if found else error(404, "NoSuchKey")
        if found and request.headers.get("if-none-match") == "*":
            return error(412, "PreconditionFailed")
        return self._write(request)

    def _write(self, request: Request) -> Reply:
        given = request.headers
        if len(request.key.encode()) > 1024:
            return error(400, "KeyTooLongError")
        headers = {name: value for name, value in given.items() if STORED_HEADER.fullmatch(name)}
        written = Object(request.body, headers, dict(parse_qsl(given.get("x-amz-tagging", ""), True)))
        if "x-amz-copy-source" in given:
            original = self._original(request)
            if not original:
                return error(404, "NoSuchKey")
            if given.get("x-amz-copy-source-if-match", original.etag).strip('"') != original.etag.strip('"'):
                return error(412, "PreconditionFailed")
            written.body = original.body
            if given.get("x-amz-metadata-directive") != "REPLACE":
                storage_class = given.get("x-amz-storage-class", "STANDARD")
                written.headers = original.headers | {"x-amz-storage-class": storage_class}
            if given.get("x-amz-tagging-directive") != "REPLACE":
                written.tags = dict(original.tags)
            reply = document("CopyObjectResult", elements(ETag=written.etag, LastModified=written.modified))
        elif CRC_HEADER in given and given[CRC_HEADER] != crc64(request.body):
            return error(400, "BadDigest")
        else:
            reply = 200, {"etag": written.etag} | {name: given[name] for name in given.keys() & {CRC_HEADER}}, b""
        self.buckets[request.bucket][request.key] = written
        return reply


def _tagging(request: Request, found: Object) -> Reply:
    if request.method == "GET":
        tags = "".join(f"<Tag>{elements(Key=key, Value=value)}</Tag>" for key, value in found.tags.items())
        return document("Tagging", f"<TagSet>{tags}</TagSet>")
    given = ElementTree.fromstring(request.body).findall(".//{*}Tag") if request.method == "PUT" else []
    found.tags = {tag.findtext("{*}Key", ""): tag.findtext("{*}Value", "") for tag in given}
    return 200 if request.method == "PUT" else 204, {}, b""


def _read(request: Request, found: Object) -> Reply:
    headers = {"content-type": "binary/octet-stream"} | found.headers
    headers |= {"etag": found.etag, "last-modified": formatdate(int(found.written), usegmt=True)}
    if found.tags:
        headers["x-amz-tagging-count"] = str(len(found.tags))
    wanted = re.fullmatch(r"bytes=(\d+)-(\d*)", request.headers.get("range", ""))
    if not wanted:
        return 200, headers, found.body
    size = len(found.body)
    first = int(wanted[1])
    last = min(int(wanted[2] or size), size - 1)
    if first > last:
        return error(416, "InvalidRange")
    return 206, headers | {"content-range": f"bytes {first}-{last}/{size}"}, found.body[first : last + 1]


class _Server(ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self, store: PlainS3) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.store = store

    def handle_error(self, *arguments: object) -> None:
        # A killed agent resets its connections.
        if not isinstance(problem := sys.exc_info()[1], ConnectionError):
            print(f"the plain S3 server failed: {problem!r}", file=sys.stderr)


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: _Server

    def respond(self) -> None:
        path, _, query = self.path.partition("?")
        bucket, _, key = path[1:].partition("/")
        headers = {name.lower(): value for name, value in self.headers.items()}
        length = int(headers.get("content-length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionResetError
        request = Request(self.command, bucket, unquote(key), dict(parse_qsl(query, True)), headers, body)
        status, headers, body = self.server.store.answer(request)
        self.send_response(status)
        for name, value in (headers | {"content-length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond  # noqa: N815

    def log_message(self, *arguments: object) -> None:
        pass
