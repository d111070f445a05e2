"""Transfers outlast what passes, and errors say what the server has said."""

import random
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from respraft.backup.paths import backup_path
from respraft.backup.retries import patience
from tests.integration import forked
from tests.integration.cluster import PATIENT, Cluster
from tests.integration.commands import address, in_process
from tests.integration.eventually import eventually
from tests.integration.object_store import ACCESS_KEY, BUCKET, SECRET_KEY
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.restores.bucket import NO_ANSWER, SILENCE, Answer, refusal, running_bucket

CONTENT = random.Random(0).randbytes(100_000)
BUSY = refusal(503, "SlowDown", "Please reduce your request rate.")
TIMEOUT = refusal(
    400, "RequestTimeout", "Your socket connection was not read from within the timeout period."
)


@pytest.fixture
def bucket():
    with running_bucket() as running:
        running.objects["file"] = CONTENT
        yield running


@pytest.fixture
def notices():
    return []


@pytest.fixture
def file(bucket, notices):
    with patience(notices.append):
        yield backup_path(f"{BUCKET}/file")


def write(file, content):
    with file.create(len(content)) as stream:
        stream.write(content)


@pytest.mark.parametrize("status", [206, 200], ids=["amazon", "rclone"])
def test_a_download_resumes_however_often_it_breaks(bucket, file, notices, status):
    def cut(request):
        return replace(
            bucket.answer(request), status=status if "range" in request.headers else 200, cut_at=7000
        )

    bucket.fault = cut
    with file.open() as stream:
        assert stream.read() == CONTENT == file.read_bytes()
    assert "Retrying" in notices[0]


def test_a_download_resumes_from_a_server_that_ignores_ranges(bucket, file):
    bucket.fault = lambda _: Answer(200, CONTENT, cut_at=20_000 * bucket.count("GET"))
    assert file.read_bytes() == CONTENT


def test_a_download_resumes_when_it_is_older_than_the_time_for_retries(bucket):
    bucket.fault = lambda request: replace(bucket.answer(request), cut_at=60_000)
    with patience(print, seconds=1), backup_path(f"{BUCKET}/file").open() as stream:
        began = time.monotonic()
        eventually(lambda: time.monotonic() > began + 1)
        assert stream.read() == CONTENT


@pytest.mark.parametrize("new", [CONTENT[::-1], CONTENT * 2, b"short"], ids=len)
def test_a_download_never_joins_two_objects(bucket, file, new):
    bucket.fault = lambda request: replace(bucket.answer(request), cut_at=60_000)
    with file.open() as stream:
        bucket.objects["file"] = new
        with pytest.raises(OSError, match="replaced while it was read"):
            stream.read()


@pytest.mark.parametrize("answer", [BUSY, NO_ANSWER, Answer(429), replace(BUSY, cut_at=5)])
def test_each_kind_of_request_is_repeated(bucket, file, answer):
    bucket.fault = lambda request: answer if bucket.count(request.kind) == 1 else None
    for content in (CONTENT, CONTENT * 90):
        write(file, content)
        assert file.read_bytes() == content
    assert file.is_file()
    assert [*file.parent.files()] == ["file"]
    file.delete()
    assert not bucket.objects


@pytest.mark.parametrize("kind", ["LIST", "BEGIN"])
def test_a_request_whose_answer_is_cut_is_repeated(bucket, file, kind):
    def cut(request):
        return request.kind == kind and bucket.count(kind) == 1 and replace(bucket.answer(request), cut_at=9)

    bucket.fault = cut
    write(file, CONTENT * 90)
    assert file.parent.sizes() == {"file": len(CONTENT) * 90}


def test_an_upload_that_has_dropped_its_beginning_does_not_start_again(bucket, file):
    bucket.fault = lambda request: request.query.get("partNumber") == "4" and refusal(400, "IncompleteBody")
    with pytest.raises(OSError, match="IncompleteBody"):
        write(file, CONTENT * 300)
    assert bucket.objects == {"file": CONTENT}


@pytest.mark.parametrize(("kind", "copies"), [("PUT", 1), ("BEGIN", 90), ("PART", 90), ("COMPLETE", 90)])
def test_a_small_upload_is_repeated_after_a_request_timeout(bucket, file, kind, copies):
    answers = [TIMEOUT]
    bucket.fault = lambda request: request.kind == kind and answers and answers.pop()
    write(file, CONTENT[::-1] * copies)
    assert bucket.objects["file"] == CONTENT[::-1] * copies


def test_a_tool_begins_a_large_upload_again_after_a_request_timeout(bucket, tmp_path):
    answers = [TIMEOUT]
    bucket.fault = lambda request: request.query.get("partNumber") == "4" and answers and answers.pop()
    with Cluster(tmp_path, nodes=1, settings=PATIENT).start() as cluster, cluster.client(1) as client:
        for number in range(27):
            client.set(number, random.Random(number).randbytes(1 << 20))
        ended = in_process("backup", address(cluster, 1), f"{BUCKET}/new")
        assert (ended.returncode, answers, bucket.uploads) == (0, [], {}), ended
        assert in_process("verify", f"{BUCKET}/new").returncode == 0


def test_an_upload_succeeds_if_only_its_last_answer_is_lost(bucket, file):
    bucket.fault = lambda each: (
        each.kind == "COMPLETE" and bucket.uploads and bucket.answer(each) and NO_ANSWER
    )
    write(file / "new", CONTENT * 90)
    bucket.fault = lambda request: request.kind == "COMPLETE" and refusal(404, "NoSuchUpload")
    for name in ("new", "other"):
        with pytest.raises(OSError, match="NoSuchUpload"):
            write(file / name, CONTENT[::-1] * 90)


def test_threads_share_one_notice(bucket, file, notices):
    together = threading.Barrier(8)

    def busy(_request):
        if len(bucket.requests) > together.parties:
            return None
        together.wait()
        return BUSY

    bucket.fault = busy
    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(lambda _: file.read_bytes(), range(8))) == {CONTENT}
    [notice] = notices
    assert "503 SlowDown: Please reduce your request rate. Retrying for up to" in notice


def test_a_tool_that_has_given_up_does_not_wait_again_for_the_next_file(bucket):
    bucket.fault = lambda _: BUSY
    with patience(print, seconds=0.2):
        for name in ("one", "next"):
            bucket.requests.clear()
            with pytest.raises(OSError, match="SlowDown"):
                backup_path(f"{BUCKET}/{name}").read_bytes()
    assert bucket.count("GET") == 1


@pytest.mark.parametrize(
    ("answer", "kind", "says"),
    [
        (refusal(403, "AccessDenied", "No kms:Decrypt & so on."), PermissionError, "No kms:Decrypt & so on"),
        (refusal(403, "InvalidObjectState"), PermissionError, "restore-object"),
        (Answer(404), FileNotFoundError, "names of the bucket"),
        (Answer(301), OSError, "AWS_REGION"),
        (Answer(400, b"a proxy\n says no"), OSError, "400: a proxy says no"),
        (refusal(501, "NotImplemented"), OSError, "NotImplemented"),
    ],
)
def test_a_refusal_is_not_repeated(bucket, file, notices, answer, kind, says):
    bucket.fault = lambda _: answer
    with pytest.raises(kind, match=says):
        (file / "latest/certificate/redirect").read_bytes()
    assert (len(bucket.requests), notices) == (1, [])


def test_an_error_has_the_message_of_the_server_without_its_secrets(bucket, monkeypatch):
    monkeypatch.setenv("AWS_SESSION_TOKEN", "a/token")
    secrets = [ACCESS_KEY, SECRET_KEY, "a/token", "a%2Ftoken", "ASIA" + "ROLE" * 4]

    def repeat(request):
        secrets.append(request.headers["authorization"][-64:])
        return refusal(403, "Denied", f"Wrong: {secrets} in {request.headers['authorization']}")

    bucket.fault = repeat
    with pytest.raises(PermissionError, match="Denied: Wrong") as raised:
        backup_path(f"{BUCKET}/file").is_file()
    assert not [secret for secret in secrets if secret in str(raised.value)]


@pytest.mark.parametrize("tool", ["verify", "backups", "find"])
def test_a_tool_says_that_it_retries(bucket, tool):
    bucket.fault = lambda _: len(bucket.requests) == 1 and BUSY
    assert "Retrying for up to" in in_process(tool, f"{BUCKET}/file").stderr


def interrupt(directory, is_waiting, *words):
    with (directory / "output").open("w") as output:
        process = subprocess.Popen(
            [*forked.PROGRAM, *words],
            stderr=output,
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
        )
    try:
        eventually(is_waiting)
        process.send_signal(signal.SIGINT)
        assert process.wait(20) == 1
    finally:
        process.kill()


@pytest.mark.parametrize("answer", [BUSY, SILENCE])
def test_ctrl_c_ends_a_tool_that_waits(bucket, tmp_path, answer):
    bucket.fault = lambda request: request.kind == "GET" and answer
    interrupt(tmp_path, lambda: bucket.count("GET"), "verify", f"{BUCKET}/file")


@pytest.mark.usefixtures("bucket")
def test_a_mistyped_endpoint_is_named_before_the_retries(monkeypatch, tmp_path):
    monkeypatch.setenv("AWS_ENDPOINT_URL", url := f"http://{LOOPBACK}:{free_ports(1)[0]}")
    says = f"{url} cannot be reached (Connection refused). Check AWS_ENDPOINT_URL"
    interrupt(tmp_path, lambda: says in (tmp_path / "output").read_text(), "backups", BUCKET)
