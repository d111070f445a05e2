"""A bucket in the memory of this process, for what the real server of `object_store.py` cannot show.

with running_bucket() as bucket:
    bucket.fault = lambda request: refusal(403, "AccessDenied") if request.kind == "DELETE" else None
    ...  # use BUCKET, here or in a child process
    assert bucket.count("LIST") == 2
"""

import re
import threading
import zlib
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote
from xml.sax.saxutils import escape

from tests.integration.object_store import variables_of
from tests.integration.ports import LOOPBACK


@dataclass
class Request:
    kind: str
    """LIST, GET, HEAD, PUT or DELETE. Of a multipart upload: BEGIN, PART, COMPLETE or ABORT."""
    key: str
    """Of LIST, the prefix."""
    query: dict
    headers: dict
    """With names in lower case."""
    body: bytes = field(repr=False)


@dataclass
class Answer:
    status: int
    body: bytes = b""
    headers: dict = field(default_factory=dict)
    cut_at: int | None = None
    """The connection ends after so many bytes of the body."""
    stalls: bool = False
    """It stays silent instead, until the client leaves."""


NO_ANSWER = Answer(0, cut_at=0)
SILENCE = Answer(0, cut_at=0, stalls=True)


def refusal(status, code, message=""):
    return Answer(status, _xml("Error", Code=code, Message=message).encode())


def _xml(element, **fields):
    return f"<{element}>{''.join(f'<{k}>{escape(str(v))}</{k}>' for k, v in fields.items())}</{element}>"


class Bucket:
    def __init__(self):
        self.objects = {}
        self.uploads = {}  # The parts of each unfinished one.
        self.requests = []
        self.page_names = 1000
        self.fault = lambda _request: None  # May return the answer. It runs on the thread of the connection.

    def count(self, *kinds):
        return sum(request.kind in kinds for request in self.requests)

    def answer(self, request):
        """Do what S3 does."""
        key, upload = request.key, request.query.get("uploadId")
        if upload and upload not in self.uploads:
            return refusal(404, "NoSuchUpload")
        match request.kind:
            case "LIST":
                return self._list(key, request.query)
            case "GET" | "HEAD":
                return self._get(key, request.headers)
            case "PUT":
                self.objects[key] = request.body
            case "DELETE":
                self.objects.pop(key, None)
            case "BEGIN":
                self.uploads[upload := str(id(request))] = {}
                return Answer(200, _xml("InitiateMultipartUploadResult", UploadId=upload).encode())
            case "PART":
                self.uploads[upload][int(request.query["partNumber"])] = request.body
            case "COMPLETE":
                self.objects[key] = b"".join(part for _, part in sorted(self.uploads.pop(upload).items()))
                return Answer(
                    200, _xml("CompleteMultipartUploadResult", ETag=_tag(self.objects[key])).encode()
                )
            case "ABORT":
                del self.uploads[upload]
        checksums = {k: v for k, v in request.headers.items() if k.startswith("x-amz-checksum-")}
        return Answer(200, headers={"ETag": _tag(request.body), **checksums})

    def _get(self, key, asked):
        if (data := self.objects.get(key)) is None:
            return refusal(404, "NoSuchKey", "The specified key does not exist.")
        headers = {"ETag": _tag(data), "Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}
        if not (wanted := re.fullmatch(r"bytes=(\d+)-(\d*)", asked.get("range", ""))):
            return Answer(200, data, headers)
        first, last = int(wanted[1]), min(int(wanted[2] or len(data)), len(data) - 1)
        if first > last:
            return refusal(416, "InvalidRange")
        headers["Content-Range"] = f"bytes {first}-{last}/{len(data)}"
        return Answer(206, data[first : last + 1], headers)

    def _list(self, prefix, query):
        objects, rest = self.objects.copy(), re.compile("[^/]*/?" if "delimiter" in query else ".*")
        after = query.get("continuation-token") or query.get("start-after", "")
        found = {prefix + rest.match(key, len(prefix))[0] for key in objects if key.startswith(prefix)}
        names = sorted(name for name in found if name > after)
        page = names[: self.page_names]
        rows = [
            _xml("Contents", Key=name, Size=len(objects[name]), LastModified="2026-01-01T00:00:00Z")
            for name in page
            if name in objects
        ]
        rows += [_xml("CommonPrefixes", Prefix=name) for name in page if name not in objects]
        if page != names:
            rows.append(f"<NextContinuationToken>{escape(page[-1])}</NextContinuationToken>")
        return Answer(200, f"<ListBucketResult>{''.join(rows)}</ListBucketResult>".encode())


def _tag(data):
    return f'"{zlib.crc32(data):x}"'


class _Connection(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def handle(self):
        with suppress(ConnectionError):
            super().handle()

    def serve(self):
        bucket, request = self.server.bucket, self._request()
        bucket.requests.append(request)
        answer = bucket.fault(request) or bucket.answer(request)
        if answer.status:
            self.send_response(answer.status)
            for name, value in {"Content-Length": len(answer.body), **answer.headers}.items():
                self.send_header(name, value)
            self.end_headers()
        if request.kind != "HEAD":
            self.wfile.write(answer.body[: answer.cut_at])
        if answer.stalls:
            self.rfile.read()
        self.close_connection = answer.cut_at is not None

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve  # noqa: N815

    def _request(self):
        path, _, words = self.path.partition("?")
        kind, key = self.command, unquote(path)[1:].partition("/")[2]
        query = dict(parse_qsl(words, keep_blank_values=True))
        if "list-type" in query:
            kind, key = "LIST", query.get("prefix", "")
        elif "uploadId" in query:
            kind = {"PUT": "PART", "POST": "COMPLETE", "DELETE": "ABORT"}[kind]
        elif "uploads" in query:
            kind = "BEGIN"
        size = int(self.headers.get("Content-Length", 0))
        if len(body := self.rfile.read(size)) < size:
            raise ConnectionError
        return Request(kind, key, query, {k.lower(): v for k, v in self.headers.items()}, body)


class _Server(ThreadingHTTPServer):
    request_queue_size = 256


@contextmanager
def running_bucket():
    """Yield a bucket that answers to any name. This process and its new children have its variables."""
    with _Server((LOOPBACK, 0), _Connection) as server, variables_of(server.server_port):
        server.bucket = Bucket()
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.bucket
        finally:
            server.shutdown()
