"""Which AWS variables count. The keys are made up, and the only server is that of the test."""

import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from respraft.backup.paths import backup_path
from tests.integration.object_store import variables_of
from tests.integration.ports import LOOPBACK

EMPTY = (
    *("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT", "AWS_REGION", "AWS_DEFAULT_REGION", "AWS_SESSION_TOKEN"),
    *("AWS_TOKEN", "AWS_SKIP_SIGNATURE", "AWS_SERVER_SIDE_ENCRYPTION", "AWS_CHECKSUM_ALGORITHM"),
)


@pytest.fixture
def request_with():
    """Yield what lists a bucket with more variables. It returns the path, the region and the token."""
    seen = []

    class EmptyBucket(BaseHTTPRequestHandler):
        def do_GET(self):
            region = self.headers["Authorization"].split("/")[2]
            seen.append((self.path.partition("?")[0], region, self.headers["x-amz-security-token"]))
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"<ListBucketResult></ListBucketResult>")

    def request(variables):
        with variables_of(server.server_port), pytest.MonkeyPatch.context() as patch:
            for name, value in variables.items():
                patch.delenv(name, raising=False)  # So that it comes last.
                patch.setenv(name, value.format(url=f"http://{LOOPBACK}:{server.server_port}"))
            before = dict(os.environ)
            assert not list(backup_path("s3://bucket/prefix").files())
            assert os.environ == before
        return seen.pop()

    with ThreadingHTTPServer((LOOPBACK, 0), EmptyBucket) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield request
        server.shutdown()


@pytest.mark.parametrize("name", EMPTY)
def test_an_empty_variable_counts_as_unset(request_with, name):
    assert request_with({name: ""}) == ("/bucket", "us-east-1", None)


@pytest.mark.parametrize(
    ("first", "second", "value"),
    [
        ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "{url}/"),
        ("AWS_ENDPOINT_URL", "AWS_ENDPOINT", "{url}/"),
        ("AWS_REGION", "AWS_DEFAULT_REGION", ""),
        ("AWS_SESSION_TOKEN", "AWS_TOKEN", ""),
    ],
)
def test_the_usual_name_wins_in_any_order(request_with, first, second, value):
    usual, other = {first: f"{value}usual"}, {second: f"{value}other"}
    assert request_with(usual | other) == request_with(other | usual) == request_with(usual)
    assert "usual" in str(request_with(usual))
