"""One redis.conf, on which a Redis and a node take turns."""

import json
import subprocess
from contextlib import suppress

import redis

from tests.integration import forked
from tests.integration.commands import in_process, respraft
from tests.integration.eventually import eventually
from tests.integration.ports import free_base
from tests.integration.swapping.dumps import keys_in

REDIS = "redis-server-7.4"


class Instance:
    def __init__(self, directory, lines):
        directory.mkdir(exist_ok=True)
        self.directory, self.dump, self.port = directory, directory / "dump.rdb", free_base([100, 200])
        self.address = f"127.0.0.1:{self.port}"
        self.file, self._log = (directory.with_name(f"{self.port}.{end}") for end in ("conf", "log"))
        self.file.write_text(f"bind 127.0.0.1\nport {self.port}\ndir {directory}\n{lines}\n")
        self.process = None

    def start(self, *flags):
        with self._log.open("w") as log:
            self.process = forked.start(["server", self.file, *flags], {}, log, log)
        self._serving()
        eventually(lambda: "node_not_ready" not in self.findings())
        return self

    def start_program(self, *words, **options):
        with self._log.open("w") as log:
            self.process = subprocess.Popen([*words, self.file], stdout=log, stderr=log, **options)
        return self._serving()

    def start_redis(self):
        return self.start_program(REDIS)

    def _serving(self):
        def serves():
            assert self.process.poll() is None, self.log
            with suppress(redis.RedisError):
                return self.ask("DBSIZE") >= 0
            return False

        eventually(serves)
        return self

    @property
    def log(self):
        return self._log.read_text()

    def client(self):
        return redis.Redis("127.0.0.1", self.port, retry=None, socket_timeout=60)

    def ask(self, line):
        with self.client() as client:
            return client.execute_command(*line.split())

    def stop(self, command=""):
        """Send SIGTERM or a command, and return the exit code."""
        if command:
            with suppress(redis.ConnectionError):
                self.ask(command)
        else:
            self.process.terminate()
        code = self.process.wait(60)
        assert "Traceback" not in self.log
        return code

    def kill(self):
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait()

    def run(self, command, *flags):
        ended = respraft(command, self.file, *flags)
        return ended.returncode, ended.stdout + ended.stderr

    def findings(self):
        """Return the severity of each one, by its name."""
        found = json.loads(in_process("status", self.address, "--json").stdout)["details"]
        return {each["name"]: each["severity"] for each in found}

    def saved_keys(self):
        return keys_in(self.dump.read_bytes()) if self.dump.exists() else None

    def files(self):
        """Return the content of the files of Redis, also of those that were set aside."""
        paths = [
            *self.directory.glob("dump.rdb*"),
            *self.directory.glob("append*"),
            *self.directory.glob("append*/*"),
        ]
        return {each: each.read_bytes() for each in paths if each.is_file()}

    def left_by_redis(self):
        self.start_redis().ask("SET old 1")
        self.stop("SHUTDOWN SAVE")
        return self
