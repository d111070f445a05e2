"""The restores of docs/kubernetes.md, with the mistakes and failures that they must survive."""

import json
import re
import shlex
import subprocess
import textwrap
from datetime import UTC, datetime
from typing import Any, Final

import redis

from tests.integration.cluster import REPOSITORY
from tests.integration.object_store import ACCESS_KEY, SECRET_KEY
from tests.integration.pods import SECRETS
from tests.integration.ports import LOOPBACK, free_ports
from tests.systems.installation import HELM, ROLL, Installation

RESTORE: Final = "sh conf/helm/restore.sh respraft"
CLEAR: Final = """--set-json 'restore={"from":"","until":"","before":"","history":"","groups":[]}'"""
TOOLS: Final = "kubectl exec deploy/respraft-tools --"
VALUES: Final = (
    "tls.secret=tls,tls.peer=required,tls.client=optional,tls.verifyClients=true,"
    "backup.archive=true,backup.verifySchedule=@daily,tools.enabled=true"
)
TLS: Final = "--cacert /tls/ca.crt --cert /tls/tls.crt --key /tls/tls.key"
BUCKET: Final = "s3://bucket/orders"
CLAIM: Final = "/backups/"
KEYS: Final = {f"key:{number}": str(number) for number in range(200)}


def accident(it: Installation) -> str:
    """Undo a FLUSHALL from the backup claim, on volumes that have data. Then restore a file."""
    it.writes = False
    it.run(f"{HELM} --set {VALUES},backup.claim=backups")
    it.settle(3)
    it.run(RESTORE, refusal="No restore is under way")
    _fill(it, CLAIM, groups=1)
    it.ask("respraft-0", "FLUSHALL")
    _write(it, {"key:0": "later"})
    _archived(it, CLAIM, groups=1)
    found = it.run(f"{TOOLS} respraft find {CLAIM} --command FLUSHALL --json")
    before = json.loads(found)["commands"][0]["before"]
    _copy_keys_back(it, CLAIM, f"--before {before}")
    later = {**KEYS, "key:0": "later"}
    assert _content(it) == later
    it.respraft("respraft-0", "backup 127.0.0.1:7001 /backups/later.backup")

    # The restore is refused, and the operator gives up.
    it.run(f"{HELM} --set restore.from={CLAIM},restore.until=2020-01-01T00:00:00Z")
    it.run(ROLL, refusal="restore.sh")
    _show(it, RESTORE, refusal="replaced no data")
    _start(it, RESTORE)
    it.settle(3)
    assert _content(it) == later

    # The container is killed during the restore.
    it.run(f"{HELM} --set-string restore.from={CLAIM},restore.before={before}")
    script = it.start(RESTORE)
    node = it.kubelet.find("respraft-0")[1]
    programs = it.directory / "respraft/bin"
    program = (programs / "respraft").read_text()
    (programs / "respraft").write_text(f"#!/bin/sh\nmkdir -p {node.data}/restored/state; sleep 600")
    it.until((node.data / "restored").exists, "the restore runs")
    it.kubelet.down.add("respraft-0")
    it.until(lambda: not node.alive, "it is killed")
    (programs / "respraft").write_text(program)
    it.kubelet.down.clear()
    it.finish(script, refusal="was killed")

    # The switch fails when pod 0 has set its old data aside.
    (programs / "mv").write_text('#!/bin/sh\ncase $2 in */restored) exit 1; esac; exec /bin/mv "$@"')
    (programs / "mv").chmod(0o700)
    it.run(RESTORE, refusal="incomplete")
    (programs / "mv").unlink()
    it.run(f"{HELM} {CLEAR}")
    it.run(RESTORE, refusal="interrupted")
    it.run("helm rollback respraft")
    _show(it, RESTORE)
    it.run(RESTORE)
    _start(it, RESTORE)
    it.settle(3)
    assert _content(it) == KEYS
    assert len(list(it.directory.glob("respraft/*/data/before-restore-*/raft"))) == 3

    # The values of the restore come back by mistake, and pod 0 loses its volume.
    it.run("helm rollback respraft")
    _write(it, {"key:1": "newest"})
    _lose(it, "respraft-0")
    it.until((node.directory / "tmp/state").exists, "the pod waits")
    _start(it, RESTORE)
    it.settle(3)
    assert _content(it) == {**KEYS, "key:1": "newest"}

    it.run(f"{HELM} --set restore.from=/backups/later.backup")
    _show(it, RESTORE)
    _start(it, RESTORE)
    it.settle(3)
    assert _content(it) == later
    return f"all {len(KEYS)} keys copied back, restored to an entry, and restored from a file"


def lost_volumes(it: Installation) -> str:
    """Two groups lose all volumes, and start empty. Restore a time from a bucket. Then lose one group."""
    it.writes = False
    script = f"{RESTORE}-sharded"
    pods = [f"respraft-g{group}-{ordinal}" for group in (1, 2) for ordinal in range(3)]
    _serve_bucket(it)
    it.run(f"{HELM} --set {VALUES},groups=2,backup.url={BUCKET},backup.secret=aws,backup.caSecret=authority")
    _shard(it, "create")
    moment = _fill(it, BUCKET, groups=2)
    for pod in pods[::3]:
        it.ask(pod, "FLUSHALL")
    _write(it, {"key:0": "later"})
    _archived(it, BUCKET, groups=2)
    _copy_keys_back(it, BUCKET, f"--until {moment}")
    assert _content(it) == {**KEYS, "key:0": "later"}

    _lose(it, *pods)
    _wait_for_leaders(it)
    _show(it, f"{TOOLS} respraft backups {BUCKET}")

    # Only group 2 fails, because its volume cannot be written.
    it.run(f"{HELM} --set restore.from={BUCKET},restore.until={moment}")
    failing = it.directory / "respraft-g2/bin/rm"
    failing.write_text("#!/bin/sh\necho Read-only file system; exit 1")
    failing.chmod(0o700)
    it.run(script, refusal="respraft-g2-0: Read-only")
    failing.unlink()
    assert not list(it.directory.glob("*/*/data/before-restore-*"))

    # No node runs.
    _show(it, f"{TOOLS} respraft find {BUCKET} --command FLUSHALL --newest-first --limit 2")
    it.run("kubectl create job verify-now --from=cronjob/respraft-verify")
    it.until(lambda: "respraft-verify" in it.kubelet.sets, "the job has a pod")
    job = it.kubelet.find("respraft-verify")[1]
    it.until(lambda: job.process and not job.alive, "the job ends")
    assert job.process.returncode == 0, job.output.read_text()

    _show(it, script)
    _start(it, script)
    _shard(it, "repair")
    assert _content(it) == KEYS

    newest = dict.fromkeys(KEYS, "newest")
    _write(it, newest)
    [history] = [each["history"] for each in _archived(it, BUCKET, groups=2) if each["group"] == 2]
    stopped = len(it.kubelet.stopped)
    _lose(it, *pods[3:])
    it.run(f"{HELM} --set restore.from={BUCKET},restore.groups={{2}} --set-string restore.history={history}")
    _show(it, script)
    _start(it, script)
    _shard(it, "repair")
    assert _content(it) == newest
    assert len(it.kubelet.stopped) == stopped, "group 1 was disturbed"
    return f"all {len(KEYS)} keys copied back, restored to a time, and restored after the loss of one group"


def _copy_keys_back(it: Installation, place: str, point: str) -> None:
    """Run the commands of the manual, with the changes that it names for TLS and sharding."""
    section = (REPOSITORY / "docs/kubernetes.md").read_text().partition("\n## Copy keys back")[2]
    script = textwrap.dedent("".join(re.findall(r"```sh\n(.*?) *```", section, re.DOTALL)))
    if _is_sharded(it):
        script = re.sub(r"live = .*", re.findall(r"`(live = .*?)`", section)[0], script)
    live = it.kubelet.find(min(it.kubelet.ready))[1].client_port
    client, peer, http = free_ports(3)
    for old, new in {
        BUCKET: place,
        r"--until \S+": point,
        r"\b7500\b": str(client),
        "--dir": f"--peer-listen {LOOPBACK}:{peer} --http-listen {LOOPBACK}:{http} --dir",
        r'"respraft[-a-z]*", 7001': f'"{LOOPBACK}", {live}',
        r"dict\(": f"dict({', '.join(re.findall('`(ssl.*?)`', section))}, ",
        "respraft:7001": f"{LOOPBACK}:{live} {TLS}",
    }.items():
        script = re.sub(old, new, script)
    script = f"trap 'kill $!' EXIT\n{script}"
    output = _show(it, f"{TOOLS} sh -ec {shlex.quote(script)}", refusal="'key:0' exists")
    assert "only the source" not in output


def _serve_bucket(it: Installation) -> None:
    """Run an S3 server with a CA of its own, and create the Secrets for it."""
    home = it.directory / "s3"
    (home / "bucket").mkdir(parents=True)
    for words in (
        "-subj /CN=authority -keyout ca.key -out ca.crt",
        f"-subj /CN=bucket -keyout s3.key -out s3.crt -CA ca.crt -CAkey ca.key "
        f"-addext subjectAltName=IP:{LOOPBACK} -addext basicConstraints=CA:FALSE",
    ):
        command = f"openssl req -x509 -newkey rsa:2048 -noenc {words}"
        subprocess.run(command.split(), cwd=home, check=True, capture_output=True)
    address = f"{LOOPBACK}:{free_ports(1)[0]}"
    command = f"rclone serve s3 . --addr={address} --auth-key={ACCESS_KEY},{SECRET_KEY}"
    with (home / "log").open("wb") as log:
        server = subprocess.Popen(
            [*command.split(), "--cert=s3.crt", "--key=s3.key", "--config="], cwd=home, stderr=log
        )
    it.undo.callback(server.wait)
    it.undo.callback(server.kill)
    it.secret("authority", {"ca.crt": (home / "ca.crt").read_text()})
    endpoints = dict.fromkeys(("AWS_ENDPOINT_URL", "AWS_METADATA_ENDPOINT"), f"https://{address}")
    it.secret("aws", {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY, **endpoints})


def _show(it: Installation, command: str, refusal: str = "") -> str:
    output = it.run(command, refusal)
    print(textwrap.indent(output, "    "), end="", flush=True)
    return output


def _start(it: Installation, script: str) -> None:
    it.run(f"{HELM} {CLEAR}")
    _show(it, script)


def _lose(it: Installation, *pods: str) -> None:
    """Kill pods, and let them start on new volumes."""
    it.kubelet.down.update(pods)
    it.until(lambda: it.kubelet.ready.isdisjoint(pods), "the pods are down")
    it.run(f"kubectl delete --wait=false {' '.join(f'pvc/data-{pod} pod/{pod}' for pod in pods)}")
    it.until(lambda: not any(it.kubelet.find(pod)[1].data.exists() for pod in pods), "the volumes are new")
    it.kubelet.down.clear()


def _wait_for_leaders(it: Installation) -> None:
    def have_leaders() -> bool:
        try:
            return all(it.ask(f"respraft-g{group}-0", "RAFT.STATUS")["leader_id"] for group in (1, 2))
        except redis.RedisError:
            return False

    it.until(lambda: {"respraft-g1", "respraft-g2"} <= set(it.kubelet.sets), "the groups have pods")
    it.until(have_leaders, "each group has a leader")


def _shard(it: Installation, command: str) -> None:
    _wait_for_leaders(it)
    words = f"{it.address('respraft-g1-0')} {it.address('respraft-g2-0')} {TLS}"
    words += " --password-file /secrets/client_password"
    _show(it, f"kubectl exec respraft-g1-0 -- respraft shard {command} {words}")
    it.settle(3, groups=2)


def _fill(it: Installation, place: str, groups: int) -> str:
    """Write KEYS behind the first backups. Return a time at which the cluster has them."""
    _archived(it, place, groups)
    _write(it, KEYS)
    _archived(it, place, groups)
    moment = _now()
    _archived(it, place, groups)
    return moment


def _archived(it: Installation, place: str, groups: int) -> list[Any]:
    """Wait until the archive of each group covers the present. Return their histories."""
    now = _now()
    found = []

    def covers() -> bool:
        with _client(it) as client:  # A quiet group writes its archive seldom.
            for key in "ab":
                client.set(key, "")
                client.delete(key)
        output = it.start(f"{TOOLS} respraft backups {place} --json", quiet=True).communicate()[0]
        try:
            histories = json.loads(output)["histories"]
        except ValueError, KeyError:
            return False
        found[:] = [each for each in histories if any(span["until"] > now for span in each["spans"])]
        return len(found) == groups

    it.until(covers, "the archive has all writes")
    return found


def _now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _is_sharded(it: Installation) -> bool:
    return "respraft-g1" in it.kubelet.sets


def _client(it: Installation) -> Any:
    kind = redis.RedisCluster if _is_sharded(it) else redis.Redis
    port = it.kubelet.find(min(it.kubelet.ready))[1].client_port
    return kind(LOOPBACK, port, password=SECRETS["client_password"], decode_responses=True)


def _write(it: Installation, values: dict[str, str]) -> None:
    with _client(it) as client:
        for key, value in values.items():
            client.set(key, value)


def _content(it: Installation) -> dict[str, str]:
    with _client(it) as client:
        return {key: client.get(key) for key in client.scan_iter()}
