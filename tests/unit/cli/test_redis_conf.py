"""A redis.conf and the flags of redis-server, as settings."""

import contextlib
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import redis
from hypothesis import given
from hypothesis import strategies as st

from respraft.cli import main, settings
from respraft.cli.redis_conf import syntax
from respraft.cli.redis_conf.table import TABLE, Kind, rule_of
from respraft.cli.redis_conf.translation import REFUSALS_MAX, translated
from respraft.config import ConfigError
from respraft.config.loader import load, parse
from respraft.config.printing import effective
from respraft.node.preflight import exposures
from respraft.resp.quoting import quote
from respraft.server.commands.settings import SETTINGS
from tests.integration.ports import free_ports

PARSER = main.make_parser()
PROGRAMS = [
    pytest.param(name, marks=pytest.mark.requires_tool(name))
    for name in ("redis-server", "redis-server-7.4", "redis-server-8.8", "valkey-server")
]
TLS = "port 0\ntls-port 7000\ntls-cert-file c\ntls-ca-cert-file a\n"


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def of_line(line, **variables):
    return settings.configuration(PARSER.parse_args(shlex.split(line)), variables)


def configured(text, flags="", **variables):
    Path("redis.conf").write_bytes(text if isinstance(text, bytes) else text.encode())
    return of_line(f"server redis.conf {flags}", **variables)


def refusal(text, flags=""):
    with pytest.raises(ConfigError) as caught:
        configured(text, flags)
    assert "hunter2" not in str(caught.value)
    return str(caught.value)


@contextlib.contextmanager
def running(program, flags="", password=None):
    [port] = free_ports(1)
    command = [program, "redis.conf", *shlex.split(flags), "--bind", "127.0.0.1", "--port", str(port)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            assert any(b"ready to accept" in line.lower() for line in process.stdout)
            with redis.Redis("127.0.0.1", port, password=password) as client:
                yield client
        finally:
            process.kill()


@pytest.mark.parametrize("program", PROGRAMS)
def test_all_defaults_of_a_real_server_and_its_rewritten_file_load(program):
    Path("redis.conf").write_text("requirepass hunter2\n")
    with running(program, password="hunter2") as client:
        defaults = client.config_get("*")
        client.config_rewrite()
        assert of_line("server redis.conf").redis.users is None
        client.execute_command("ACL", "SETUSER", "alice", "on", ">hers", "+@read", "(~a* +set)")
        client.config_rewrite()
    assert set(of_line("server redis.conf").redis.users) == {b"alice", b"default"}
    assert [name for name in defaults if not rule_of(name)] == []
    configured("".join(f'{name} "{value}"\n' for name, value in defaults.items()))
    stock = Path(shutil.which(program)).resolve().parents[1] / "etc/redis.conf"
    if stock.exists():
        assert of_line(f"server {stock}").client.hosts == ["127.0.0.1", "::1"]


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_real_server_reads_the_same_values(program):
    Path("a/b c").mkdir(parents=True)
    Path("a/1.inc").write_text("timeout 1\nslowlog-max-len 1\n")
    Path("a/2.inc").write_text("timeout 2\ndir 'b c'\n")
    Path("a/.3.inc").write_text("nonsense\n")
    Path("a/b c/users").write_text("")
    text = (
        "aclfile users\nTIMEOUT 9\ndir a\ninclude *.inc\ninclude none/*\n\tslowlog-max-len\t'5'\r\n"
        'dbfilename x"\\x41 #\\"y"\nhll-sparse-max-bytes 1k\nstream-node-max-bytes 1KB\nmaxclients 7\n'
        "lua-time-limit 1\nbusy-reply-threshold 2\nlatency-tracking NO\nnotify-keyspace-events KEA\n"
    )
    flags = (
        "--save '' --save 60 1 '--proto-max-bulk-len 2mb' --maxclients 8 --slowlog-log-slower-than -1 "
        "--latency-tracking-info-percentiles 1 2.5 --ZSET-max-ziplist-value 3 --unixsocketperm 0770"
    )
    config = configured(text, flags)
    with running(program, flags) as client:
        real = client.config_get("*")
    named = {word.strip("'-").lower() for word in f"{text} {flags}".split()} - {"aclfile"}
    own = {name: SETTINGS[name].show(config) for name in named & set(SETTINGS)} | config.redis.replicated
    assert {name: str(value) for name, value in own.items()} == {name: real[name] for name in own}
    assert config.storage.dbfilename == real["dbfilename"]
    assert config.client.acl_file == "a/b c/users"


@pytest.mark.parametrize(
    ("text", "flags", "key", "value"),
    [
        ("# nothing", "", "client.standalone", True),
        ("cluster-enabled yes", "", "client.standalone", False),
        ("cluster-enabled no", "--group 2", "client.standalone", False),
        ("hz 1", "--client-standalone no", "client.standalone", False),
        ("hz 1", "", "storage.appendonly", "no"),
        ("hz 1", "", "storage.dbfilename", "dump.rdb"),
        ("hz 1", "", "client.hosts", ["0.0.0.0", "::"]),
        ("hz 1", "", "client.trust_network", False),
        ("hz 1", "--bind ::1", "client.hosts", ["::1"]),
        ("bind * -::*", "--client-listen 127.0.0.2:1", "client.hosts", ["127.0.0.2"]),
        ("bind 127.0.0.1 10.0.0.1 -::1", "", "client.hosts", ["10.0.0.1", "127.0.0.1", "::1"]),
        ("protected-mode no", "", "client.trust_network", True),
        ("protected-mode no", "", "peer.listen", "127.0.0.1:6479"),
        ("protected-mode no", "", "http.listen", "127.0.0.1:6579"),
        ("requirepass a", "--requirepass ''", "client.requirepass", ""),
        ("requirepass a", "--requirepass -b", "client.requirepass", "-b"),
        ("hz 1", "--save --requirepass --b", "client.requirepass", "--b"),
        (TLS, "", "client.tls", "required"),
        (TLS, "", "tls.verify_clients", True),
        ("tls-auth-clients no\n" + TLS, "", "tls.verify_clients", False),
        ("client-query-buffer-limit 1mb\nproto-max-bulk-len 2mb", "", "client.bulk_bytes_max", 960 << 10),
        ("client-output-buffer-limit pubsub 1k 0 0 slave 1 1 1", "", "client.subscriber_bytes_max", 1000),
        ("maxmemory 1gb", "", "node.memory_bytes", 0),
        ("maxmemory 1gb\nmaxmemory-policy allkeys-lru", "--maxmemory 0 --save", "warnings", ()),
        ("slaveof a 1\nreplicaof NO ONE\nloadmodule /lib/rejson.so\nsave ''", "", "warnings", ()),
        ("[storage]\nappendonly = true", "", "storage.appendonly", "yes"),
    ],
)
def test_what_a_directive_sets_is_in_the_toml_of_check(text, flags, key, value):
    found = config = configured(text, flags)
    for name in key.split("."):
        found = getattr(found, name)
    assert found == value
    assert config.client.requirepass or config.node.group or parse(effective(config)) == config


def test_a_variable_wins_over_the_file_and_a_flag_over_both():
    variables = {"RESPRAFT_CLIENT_MAX_CLIENTS": "2", "RESPRAFT_CLIENT_IDLE_TIMEOUT_S": "2"}
    client = configured("maxclients 1\ntimeout 1", "--timeout 3", **variables).client
    assert (client.max_clients, client.idle_timeout_s) == (2, 3)


def test_one_error_has_all_refusals_with_their_lines_and_no_secret():
    Path("nodes.conf").write_text(f"{'a' * 40} myself\n{'b' * 40} master\n")
    lines = {
        "maxmemory-policy volatile-lru": "never evicted",
        "rename-command CONFIG hunter2": "ACL rule",
        "rename-command FLUSHAL ''": "no such command",
        "rename-command raft.node ''": "ACL rule",
        "slaveof a 1": "respraft import",
        "databases 0": "between 1 and",
        "min-slaves-to-write 1": "--join",
        "loadmodule redisbloom.so": "no modules",
        "tls-port 1": "`port 0`",
        "tls-key-file-pass hunter2": "decrypt",
        "cluster-enabled yes": "lists other nodes",
        "acl-pubsub-default allchannels": "&*",
        "unixsocketperm 511": "octal",
        "requirpass hunter2": "did you mean requirepass?",
        "requirepass=hunter2": "not known",
        "hunter2": "not known",
        'requirepass "hunter2': "quote",
        "requirepass my hunter2": "one value",
        "timeout 5 # seconds": "comment",
        "user a on >my hunter2": "ACL rule",
        "user b +bf.add": "Remove +bf.add",
        "cluster-secret hunter2": "--cluster-secret",
        "include gone": "cannot be read",
        "include redis.c\0nf": "NUL",
        "x" * (syntax.LINE_BYTES_MAX + 1): "more than",
    }
    _, *said, last = refusal("\n".join(lines), "--maxmemory 1gb --masterauth my hunter2").splitlines()
    for number, (line, remedy) in enumerate(zip(said, lines.values(), strict=True), 1):
        assert line.startswith(f"  redis.conf:{number}: ") and remedy in line
    assert last.startswith("  --masterauth: it takes one value")


def test_commands_are_turned_off_in_each_spelling():
    text = "rename-command keys ''\nrename-command MIGRATE \"\"\nrename-command BF.ADD ''"
    flags = """--rename-command DEL '' '--rename-command SET ""' --rename-command 'GET ""'"""
    assert configured(text, flags).redis.disabled == {b"KEYS", b"MIGRATE", b"DEL", b"SET", b"GET"}


def test_port_0_leaves_only_the_ports_that_are_named():
    text = "port 0\nunixsocket s"
    assert configured(text).listeners == of_line("server --port 0 --unixsocket s").listeners == {}
    assert configured(text, "--http-listen 127.0.0.1:1").listeners == {"http.listen": "127.0.0.1:1"}
    assert len(configured(text, "--port 1").listeners) == 3
    assert "no client could connect" in refusal("port 0")
    assert "only for a single node" in refusal(text, "--join 127.0.0.1:1")


def test_what_would_open_more_than_redis_is_refused():
    assert "1 to 16 addresses" in refusal("bind ''")
    assert "cannot be read" in refusal("aclfile gone")
    assert "ACL LOAD" in refusal("user default off", "--group 1")


@pytest.mark.parametrize("text", ["requirepass a", "user default on >a", "user default off nopass"])
def test_a_login_guards_the_client_port_and_the_peer_port_of_a_cluster(text):
    assert not exposures(configured(text))
    assert not exposures(configured(text, "--bind 127.0.0.1 --join 127.0.0.1:7001"))
    assert not exposures(configured(text, f"--join 127.0.0.1:7001 --cluster-secret {'s' * 16}"))


@pytest.mark.parametrize("name", ["tls-replication", "tls-cluster"])
def test_tls_between_servers_holds_without_tls_for_clients(name):
    text = f"tls-cert-file c\ntls-ca-cert-file a\n{name} "
    assert configured(text + "yes").implies_peer_tls
    assert not configured(text + "no").implies_peer_tls
    assert not configured(text + "yes", "--peer-tls off").implies_peer_tls
    assert configured(TLS + f"{name} no").implies_peer_tls


def test_includes_and_errors_have_limits():
    assert "includes itself" in refusal("include *.conf")
    for number in range(20):
        Path(str(number)).write_text(f"include {number + 1}\n" * 9)
    said = refusal("include 0")
    assert "nested only" in said and "files can be included" in said
    Path("large").write_text("#" * 1_000_000)
    assert "included files have more" in refusal("include large\n" * 5)
    assert len(refusal("port\n" * 500).splitlines()) == REFUSALS_MAX + 2


@pytest.mark.parametrize("name", ["dump.rdb", "appendonlydir", "appendonly.aof", "log.mark"])
def test_flags_of_redis_find_data_in_the_working_directory_unless_a_node_has_the_default(name):
    line, default = "server --appendonly yes", Path("respraft-data")
    assert of_line(line).node.data_dir == default
    Path(name).touch()
    assert of_line(line).node.data_dir == Path.cwd()
    released = of_line("server --port 1")
    assert released.node.data_dir == default and "`--dir .`" in released.warnings[0]
    (default / "raft").mkdir(parents=True)
    assert of_line("server --port 1").warnings == released.warnings
    if name == "log.mark":
        with pytest.raises(ConfigError, match="--dir"):
            of_line(line)
    else:
        assert (of_line(line).node.data_dir, of_line(line).warnings) == (default, released.warnings)


@pytest.mark.parametrize(
    "line",
    [
        "server --dir d --bind ::1 FILE",
        "server --dir d --bind ::1 -cFILE",
        "repair --rejoin --bind ::1 --dir d FILE",
        "restore --config FILE --bind ::1 --dir d s3://a/b",
        "reset-user --config FILE --dir d --bind ::1 bob",
    ],
)
@pytest.mark.parametrize("text", ["timeout 5", "client.idle_timeout_s = 5"])
def test_an_argument_behind_a_flag_is_no_further_value(line, text):
    Path("FILE").write_text(text)
    config = of_line(line)
    assert (config.client.hosts, config.node.data_dir.name, config.client.idle_timeout_s) == (["::1"], "d", 5)


@pytest.mark.parametrize("line", ["- --hz 1", "redis.conf --save 60 1 -", "/dev/stdin"])
def test_settings_come_from_a_pipe(line):
    Path("redis.conf").write_text("timeout 1")
    command = [sys.executable, "-m", "respraft", "server", "--check", *line.split()]
    assert b"idle_timeout_s = 5" in subprocess.check_output(command, input=b"timeout 5")


@pytest.mark.parametrize("line", ["redis-server --appendonly yes", "--requirepass hunter2", "/a/redis.conf"])
def test_the_command_of_a_redis_container_gets_advice(line, capsys):
    assert main.main(line.split()) == 2
    assert "command: server --port 6379" in capsys.readouterr().err


def of_content(content):
    return load(None, redis=translated(syntax.of_file("f", content), []))


@given(
    password=st.text(st.characters(codec="utf-8", min_codepoint=1)),
    encoding=st.sampled_from(["utf-8", "utf-8-sig", "utf-16", "latin-1"]),
    end=st.sampled_from(["\n", "\r\n", "\r", " \t\r\n\r\n"]),
    blank=st.text(" \t", min_size=1, max_size=3),
    case=st.sampled_from([str.lower, str.upper, str.title]),
)
@pytest.mark.slow
def test_the_form_of_a_file_changes_no_setting(password, encoding, end, blank, case):
    lines = ["# café's", "bind ::1", "appendonly yes", " proto-max-bulk-len 2mb", "requirepass "]
    quoted = quote([password.encode()]).decode()
    saved = (case(end.join(lines)).replace(" ", blank) + quoted + end).encode(encoding)
    assert syntax.is_redis_conf(Path("f"), saved)
    assert of_content(saved) == of_content(("\n".join(lines) + quoted).encode())
    assert of_content(saved).client.requirepass == password


NAMES = [name.encode() for name, rule in TABLE.items() if rule.kind is not Kind.IDLE and name != "include"]
WORDS = st.sampled_from(b"0 1 -1 700 2mb yes no '' * - ~ ~x ( pubsub".split()) | st.binary(max_size=4)


@given(st.lists(st.tuples(st.sampled_from(NAMES) | st.binary(), st.lists(WORDS, max_size=4)), max_size=4))
def test_any_file_loads_or_is_refused(lines):
    with contextlib.suppress(ConfigError):
        of_content(b"\n".join(b" ".join([name, *words]) for name, words in lines))


@pytest.mark.parametrize("rules", ["+@admin -shutdown", "+@all -replicaof +raft|node"])
def test_a_user_with_raft_commands_from_a_category_gets_the_rules_against_them(rules):
    Path("users").write_text(
        f"user a on +@all\nuser b on +@all -@admin\nuser c on +@all -sync\nuser x on {rules}"
    )
    [warning] = configured("save ''\naclfile users").warnings
    missing = warning.rpartition(": ")[2]
    assert "-raft.skip" in missing and ("-raft.node" in missing) != ("node" in rules)
    assert not configured(f"save ''\nuser x on {rules} {missing}").warnings


def test_a_new_process_knows_all_commands_in_rules():
    command = [sys.executable, "-m", "respraft", "server", "--check", "-"]
    subprocess.check_output(command, input=b"user x on +@all -raft -raft.import -json.get -ft.search")


def test_flags_of_redis_bring_its_defaults():
    assert of_line("server --save 60 1").storage.dbfilename == "dump.rdb"
    assert not of_line("server --port 1").storage.dbfilename
    assert configured("", "--port 1").client.standalone
    assert "has no settings" in refusal("")
    assert of_line("server --include redis.conf").client.standalone
    Path("a.toml").write_text("client.max_clients = 5")
    client = of_line("server a.toml --include redis.conf").client
    assert (client.standalone, client.max_clients) == (False, 5)


def test_each_refused_module_is_named_and_arguments_of_search_only_warn():
    _, first, second = refusal("hz 1", "--loadmodule /a/bloom.so hunter2 --loadmodule gears.so").splitlines()
    assert "bloom.so" in first and "gears.so" in second
    [warning] = of_line("server --loadmodule /a/redisearch.so MAXSEARCHRESULTS 10000").warnings
    assert "arguments of redisearch.so" in warning


def test_a_file_without_save_has_the_save_points_of_redis():
    assert configured("hz 1").storage.save == "3600 1 300 100 60 10000"
