"""Run the units under systemd in a virtual machine, and cut its power during writes.

    python -m tests.systems.systemd [WORD ...]    # only the checks with one of these words in their names

It needs root on Debian for x86-64, with the packages mmdebstrap, qemu-system-x86 and e2fsprogs.
"""

import argparse
import contextlib
import hashlib
import os
import re
import shlex
import shutil
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import redis

from respraft.config import MIB
from respraft.config.memory import default_bytes
from respraft.exit_codes import EXIT_ADDRESS_MISSING, EXIT_WRONG
from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.systems.guest import PATIENCE_S, Guest
from tests.systems.guest_image import CACHE, PASSWORD, make_disk

POWER_CUTS = 10
WRITERS = 4
WRITES_BEFORE_CUT = 200
VALUE_BYTES = 4096
KEYS_PER_READ = 100

UNITS = "/etc/systemd/system"
VARIABLES = "/etc/default/respraft"


def reset(guest: Guest) -> None:
    """Go back to a new installation."""
    guest.run(f"""
        systemctl kill --signal=KILL 'respraft*' || true
        systemctl stop 'respraft*'
        rm -rf /var/lib/respraft /mnt/backups {VARIABLES} {UNITS}/respraft* {UNITS}/*.wants/respraft*
        cp /src/conf/*.service {UNITS}
        cp /src/respraft.toml /etc/respraft
        systemctl daemon-reload
    """)


def set_variables(guest: Guest, **variables: str) -> None:
    lines = shlex.join(f"{name}={value}" for name, value in variables.items())
    guest.run(f"umask 077; printf '%s\\n' {lines} > {VARIABLES}")


def edit_unit(guest: Guest, *lines: str) -> None:
    """Do what `systemctl edit` does."""
    guest.run(f"""
        mkdir -p {UNITS}/respraft.service.d
        printf '%s\\n' '[Service]' {shlex.join(lines)} > {UNITS}/respraft.service.d/override.conf
        systemctl daemon-reload
    """)


def shown(guest: Guest, name: str) -> str:
    return guest.run(f"systemctl show --value -p {name} respraft")


def wait_for(guest: Guest, condition: str) -> None:
    guest.run(f"until {condition}; do sleep 3; done")


def wait_for_log(guest: Guest, text: str) -> None:
    wait_for(guest, f"journalctl _PID={shown(guest, 'MainPID')} | grep -q {shlex.quote(text)}")


def readyz(port: int = 7201) -> str:
    """Return a command that prints the status line of /readyz."""
    request = "GET /readyz HTTP/1.0\\r\\n\\r\\n"
    return f"bash -c 'exec 3<>/dev/tcp/127.0.0.1/{port} && printf \"{request}\" >&3 && head -1 <&3'"


def when_ready(guest: Guest) -> redis.Redis:
    wait_for(guest, f"{readyz()} | grep -q 200")
    return guest.client()


def a_start_fails_with_its_node(guest: Guest) -> None:
    set_variables(guest, RESPRAFT_NODE_DATA_DIR="/usr/respraft")
    guest.run("systemctl start respraft", status=1)
    assert (shown(guest, "ActiveState"), shown(guest, "ExecMainStatus")) == ("failed", str(EXIT_WRONG))


def a_node_starts_when_its_address_comes(guest: Guest) -> None:
    set_variables(guest, RESPRAFT_HTTP_LISTEN="10.0.2.16:7201")
    guest.run("systemctl start --no-block respraft")
    wait_for(guest, f"journalctl -u respraft | grep -q status={EXIT_ADDRESS_MISSING}")
    guest.run("echo Address=10.0.2.16/24 >> /etc/systemd/network/eth0.network; networkctl reload")
    wait_for(guest, "systemctl is-active respraft")


def the_first_node_starts_without_a_quorum_and_survives_early_reloads(guest: Guest) -> None:
    members = ",".join(f"{n}=127.0.0.1:700{n}" for n in (1, 2, 3))
    set_variables(
        guest,
        RESPRAFT_NODE_ID="1",
        RESPRAFT_CLUSTER_MEMBERS=members,
        RESPRAFT_CLUSTER_SECRET_FILE="/etc/respraft/cluster_secret",
    )
    guest.run("systemctl start --no-block respraft")
    wait_for(guest, "[ $(systemctl is-active respraft) != inactive ]")
    pid = shown(guest, "MainPID")
    guest.run("systemctl reload respraft; systemctl start respraft; systemctl reload respraft")
    wait_for_log(guest, "SIGHUP: reading")
    assert (shown(guest, "ActiveState"), shown(guest, "MainPID")) == ("active", pid)
    assert "503" in guest.run(readyz())


def a_node_serves_without_its_backup_directory(guest: Guest) -> None:
    unit = (REPOSITORY / "conf/respraft.service").read_text()
    edit_unit(guest, *re.findall(r"^# +(ReadWritePaths=.*)", unit, re.MULTILINE))
    set_variables(guest, RESPRAFT_BACKUP_DIRECTORY="/mnt/backups")
    guest.run("systemctl start respraft")
    wait_for_log(guest, "/mnt/backups failed")
    assert when_ready(guest).set("key", "value")
    guest.run("install -d -o respraft /mnt/backups; systemctl restart respraft")
    wait_for(guest, "ls /mnt/backups/*.backup")


def a_node_fits_into_memory_high_and_works_in_its_sandbox(guest: Guest) -> None:
    edit_unit(guest, "MemoryHigh=400M")
    set_variables(guest, AWS_REGION="eu-central-1")
    guest.run("systemctl start respraft")
    guest.run(f"grep -qz AWS_REGION=eu-central-1 /proc/{shown(guest, 'MainPID')}/environ")
    wait_for_log(guest, f"node.memory_bytes is {default_bytes(400 * MIB) // MIB} MiB")
    client = when_ready(guest)
    assert client.config_set("slowlog-max-len", 7) and client.config_rewrite()
    assert client.eval("for i = 1, 4e6 do end return 1", 0) == 1, "a long command"
    guest.run("systemctl stop respraft")
    assert shown(guest, "Result") == "success"


def the_template_takes_over_a_node_and_adds_a_group(guest: Guest) -> None:
    shard = f"REDISCLI_AUTH={PASSWORD} respraft shard"
    guest.run("systemctl enable --now respraft")
    assert when_ready(guest).set("key", "value")
    set_variables(guest, RESPRAFT_NODE_PER_HOST="2")
    guest.run(f"""
        {shard} enable 127.0.0.1:7001
        systemctl disable --now respraft
        systemctl enable --now respraft@1 respraft@2
    """)
    client = when_ready(guest)
    wait_for(guest, f"{readyz(7211)} | grep -q 200")
    guest.run(f"{shard} add 127.0.0.1:7001 127.0.0.1:7011")
    assert client.get("key") == b"value"


def the_socket_of_the_proxy_outlasts_restarts_and_failures(guest: Guest) -> None:
    head = (REPOSITORY / "conf/respraft-proxy.service").read_text().partition("[Unit]")[0]
    steps = [each for each in re.findall(r"^#   (.+)", head, re.MULTILINE) if "respraft-proxy" in each]
    useradd, _, service, socket, enable = steps[:5]
    arguments = "echo 'ARGUMENTS=--port 6379 127.0.0.1:7001' > /etc/default/respraft-proxy"
    ping = "bash -c 'exec 3<>/dev/tcp/127.0.0.1/6379 && echo PING >&3 && head -1 <&3' | grep -q NOAUTH"
    guest.run("systemctl start respraft")
    when_ready(guest)
    guest.run(f"""
        id respraft-proxy || {useradd}
        {arguments}
        {service}
        systemctl daemon-reload
        systemctl start respraft-proxy
        {ping}
        {socket}
        systemctl daemon-reload
        systemctl stop respraft-proxy.service
        {enable}
        (for n in 1 2 3; do systemctl restart respraft-proxy; {ping}; done) &
        while kill -0 $!; do {ping}; done
        wait $!
        echo ARGUMENTS=--wrong > /etc/default/respraft-proxy
        systemctl restart respraft-proxy || true
        {ping} &
        until [ $(systemctl show --value -p NRestarts respraft-proxy) -ge 3 ]; do sleep 1; done
        {arguments}
        wait $!
    """)


def value_of(key: str) -> bytes:
    return hashlib.shake_128(key.encode()).digest(VALUE_BYTES)


class Writer:
    """Each transaction writes a new key, and counts it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.count = 0

    def write(self, client: redis.Redis) -> None:
        """Write until the connection breaks."""
        with contextlib.suppress(redis.ConnectionError):
            while True:
                key = f"{self.name}:{self.count}"
                replies = client.pipeline().set(key, value_of(key)).incr(self.name).execute()
                assert replies == [True, self.count + 1]
                self.count += 1

    def compare(self, client: redis.Redis) -> None:
        """Each acknowledged transaction is there. The one in flight is whole, or absent."""
        stored = int(client.get(self.name) or 0)
        assert stored - self.count in (0, 1), f"{self.name} has {stored} of {self.count} transactions"
        self.count = stored
        for first in range(0, stored, KEYS_PER_READ):
            keys = [f"{self.name}:{n}" for n in range(first, min(first + KEYS_PER_READ, stored))]
            assert client.mget(keys) == list(map(value_of, keys)), f"wrong values from {keys[0]} on"
        assert not client.exists(f"{self.name}:{stored}")


def write_until_cut(guest: Guest, writers: list[Writer], *, at_flush: bool) -> None:
    """Cut the power under load; with `at_flush`, when RocksDB has begun a new file."""
    goal = sum(each.count for each in writers) + WRITES_BEFORE_CUT
    files = "$(find /var/lib/respraft -name '*.sst' -o -name '*.partial' || true)"
    flush = f'old="{files}"; while [ "$old" = "{files}" ]; do :; done' if at_flush else ""
    with ThreadPoolExecutor(WRITERS) as pool:
        running = [pool.submit(each.write, guest.client()) for each in writers]

        def one_has_ended() -> bool:
            return any(each.done() for each in running)

        try:
            eventually(lambda: one_has_ended() or sum(each.count for each in writers) >= goal, PATIENCE_S)
            guest.run(f"{flush}\necho kept > /unsynced")
            too_early = one_has_ended()
        finally:
            guest.cut_power()
    guest.boot()
    for each in running:
        each.result()
    assert not too_early, "a writer has lost its connection before the cut"


def power_cuts_lose_no_acknowledged_write(guest: Guest) -> None:
    set_variables(guest, RESPRAFT_RAFT_COMPACT_BYTES="1mb")
    guest.run("systemctl enable respraft; sync; systemctl start respraft")
    when_ready(guest)
    writers = [Writer(f"writer-{n}") for n in range(WRITERS)]
    for cut in range(1, POWER_CUTS + 1):
        write_until_cut(guest, writers, at_flush=cut % 2 == 0)
        assert not guest.run("touch /unsynced; cat /unsynced; rm /unsynced"), "the cut has lost no page cache"
        client = when_ready(guest)
        assert shown(guest, "NRestarts") == "0", "the first start after the boot works"
        for each in writers:
            each.compare(client)
        print(f"  cut {cut}: all {sum(each.count for each in writers)} transactions are there", flush=True)


CHECKS = (
    a_start_fails_with_its_node,
    a_node_starts_when_its_address_comes,
    the_first_node_starts_without_a_quorum_and_survives_early_reloads,
    a_node_serves_without_its_backup_directory,
    a_node_fits_into_memory_high_and_works_in_its_sandbox,
    the_template_takes_over_a_node_and_adds_a_group,
    the_socket_of_the_proxy_outlasts_restarts_and_failures,
    power_cuts_lose_no_acknowledged_write,
)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("words", nargs="*", default=[""], metavar="WORD")
    words = parser.parse_args().words
    checks = [check for check in CHECKS if any(word in check.__name__ for word in words)]
    if not checks:
        parser.error(f"no check has such a name: {', '.join(check.__name__ for check in CHECKS)}")
    if os.geteuid() or not all(map(shutil.which, ("mmdebstrap", "qemu-system-x86_64", "mke2fs"))):
        parser.error(
            "run this as root on Debian, after: apt-get install mmdebstrap qemu-system-x86 e2fsprogs"
        )
    CACHE.mkdir(parents=True, exist_ok=True)
    failed = 0
    with tempfile.TemporaryDirectory(dir=CACHE) as directory, contextlib.ExitStack() as undo:
        guest = Guest(make_disk(Path(directory)))
        undo.callback(guest.cut_power)
        guest.boot()
        print(guest.run("systemctl --version").splitlines()[0], flush=True)
        for check in checks:
            began_s, result = time.monotonic(), "ok"
            try:
                reset(guest)
                check(guest)
            except AssertionError, OSError, redis.RedisError:
                failed, result = failed + 1, "FAILED"
                traceback.print_exc()
                with contextlib.suppress(OSError):
                    print(guest.run("journalctl -n 30 -u 'respraft*'"))
            seconds = time.monotonic() - began_s
            print(f"{result}: {check.__name__.replace('_', ' ')} ({seconds:.0f} s)", flush=True)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
