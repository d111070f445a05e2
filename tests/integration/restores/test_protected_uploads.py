"""Uploads to buckets with Object Lock, and with server-side encryption."""

from base64 import b64encode
from hashlib import sha256

import pytest

from respraft.backup.paths import backup_path
from tests.integration.object_store import BUCKET
from tests.integration.restores.bucket import refusal, running_bucket
from tests.integration.restores.test_transfers import CONTENT, write

KEY = b64encode(bytes(32)).decode()


@pytest.fixture
def bucket():
    with running_bucket() as running:
        yield running


def object_lock(request):
    checksum = b64encode(sha256(request.body).digest()).decode()
    if request.kind in ("PUT", "PART") and request.headers.get("x-amz-checksum-sha256") != checksum:
        return refusal(400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required")
    return None


@pytest.mark.parametrize(("times", "refused"), [(0, ""), (1, ""), (90, ""), (400, ""), (400, "ABORT")])
def test_a_bucket_with_object_lock_gets_checksums(bucket, times, refused):
    bucket.fault = lambda each: refusal(403, "AccessDenied") if each.kind == refused else object_lock(each)
    write(file := backup_path(f"{BUCKET}/file"), CONTENT * times)
    assert bucket.objects == {"file": CONTENT * times}
    bucket.requests.clear()
    (file.parent / "next").write_bytes(CONTENT)
    assert len(bucket.requests) == 1


def test_other_buckets_get_no_checksums(bucket):
    for times in (1, 90):
        write(backup_path(f"{BUCKET}/file"), CONTENT * times)
    assert not [name for request in bucket.requests for name in request.headers if "checksum" in name]


@pytest.mark.parametrize(
    ("kind", "variables", "headers"),
    [
        ("AES256", {}, {"": "AES256"}),
        (
            "aws:kms",
            {"AWS_SSE_KMS_KEY_ID": "mine", "AWS_SSE_BUCKET_KEY_ENABLED": "true"},
            {"": "aws:kms", "-aws-kms-key-id": "mine", "-bucket-key-enabled": "true"},
        ),
        ("aws:kms:dsse", {"AWS_SSE_KMS_KEY_ID": "mine"}, {"": "aws:kms:dsse", "-aws-kms-key-id": "mine"}),
        (
            "sse-c",
            {"AWS_SSE_CUSTOMER_KEY_BASE64": KEY},
            {"-customer-algorithm": "AES256", "-customer-key": KEY},
        ),
    ],
)
def test_the_variables_for_encryption_become_headers(bucket, monkeypatch, kind, variables, headers):
    for name, value in {"AWS_SERVER_SIDE_ENCRYPTION": kind, **variables}.items():
        monkeypatch.setenv(name, value)
    file = backup_path(f"{BUCKET}/file")
    for times in (90, 1):
        write(file, CONTENT * times)
    assert file.is_file()
    assert file.read_bytes() == CONTENT
    wanted = {(f"x-amz-server-side-encryption{name}", value) for name, value in headers.items()}
    kinds = {each.kind for each in bucket.requests if wanted <= each.headers.items()} - {"COMPLETE"}
    assert kinds == ({"PUT", "BEGIN", "PART", "HEAD", "GET"} if kind == "sse-c" else {"PUT", "BEGIN"})
