"""Rules for the source code: layers, code without I/O, and names."""

import ast
import asyncio
import re
from collections.abc import Iterator
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Final

PROJECT: Final = Path(__file__).parents[2]
SOURCE: Final = PROJECT / "respraft"
MODULES: Final = sorted(SOURCE.rglob("*.py"))
TESTS: Final = sorted(
    {path for top in ("tests", "benchmarks", "tools") for path in (PROJECT / top).rglob("*.py")}
    - {Path(__file__)}
)

LAYERS: Final = (
    "version",
    "native",
    "byte_strings",
    "presence",
    "manual",
    "compat",
    "peer_compat",
    "costs",
    "checksum",
    "exit_codes",
    "output_buffer",
    "signals",
    "process_title",
    "logs",
    "shell",
    "watchdog",
    "storage.files",
    "config",
    "resp",
    "json",
    "search",
    "rdb",
    "lua",
    "net",
    "proxy",
    "raft",
    "storage",
    "worker",
    "peer",
    "replica",
    "node",
    "keyspace",
    "engine",
    "commands",
    "sharding",
    "backup",
    "migration",
    "status",
    "runtime",
    "bootstrap",
    "services",
    "server.stats",
    "server.pubsub",
    "server.clients",
    "server.remote",
    "server.commands",
    "server.connections",
    "server",
    "monitoring",
    "daemon",
    "assembly",
    "library",
    "testing",
    "cli",
    "__init__",
    "__main__",
)
"""A package imports only packages that stand before it."""

# What a part that is said to do no I/O, and to know no clock, must not even be able to reach. The replica
# logs what an operator must hear of; the core says nothing at all.
SANS_IO: Final = ("raft", "replica", "resp", "sharding")
SANS_IO_MODULES: Final = (  # The simulator runs them.
    "node/driver.py",
    "proxy/histories.py",
    "server/connections/ending.py",
    "bootstrap/decision.py",
    "bootstrap/facts.py",
)
OUTSIDE_WORLD: Final = {
    "asyncio",
    "concurrent",
    "datetime",
    "multiprocessing",
    "os",
    "pathlib",
    "rocksdict",
    "secrets",
    "select",
    "selectors",
    "signal",
    "socket",
    "ssl",
    "subprocess",
    "sys",
    "tempfile",
    "threading",
    "time",
    "uuid",
    "uvloop",
}

BANNED_WORDS: Final = re.compile(r"Manager|Handler|Helper|\butils?\b|_utils?\b|\butils?_", re.IGNORECASE)
# Names that other libraries chose, and that cannot be avoided where they are used.
FOREIGN_WORDS: Final = re.compile(
    r"contextmanager|TimerHandle\b|StreamHandler|add_signal_handler|remove_signal_handler|"
    r"set_exception_handler|call_exception_handler|BaseHTTPRequestHandler|Abstract(Async)?ContextManager|"
    r"attribute_handlers|faulthandler|importlib\.util"
)


def module_of(path: Path) -> str:
    return ".".join(path.relative_to(PROJECT).with_suffix("").parts).removesuffix(".__init__")


MODULE_NAMES: Final = {module_of(path) for path in MODULES}


def tree_of(path: Path) -> ast.Module:
    return ast.parse(path.read_text(encoding="utf-8"))


def statements_in(parent: ast.AST) -> Iterator[ast.AST]:
    """Yield the statements at any depth. `ast.walk` would also visit each expression."""
    for block in ("body", "handlers", "cases", "orelse", "finalbody"):
        for node in getattr(parent, block, ()):
            yield node
            yield from statements_in(node)


def has_docstring(path: Path) -> bool:
    return bool(re.match(r'(#.*\n)*r?"""\S', path.read_text(encoding="utf-8")))


def part_of(path: Path) -> str:
    """The part of the project that a module belongs to: its package, or its own name at the top."""
    return path.relative_to(SOURCE).parts[0].removesuffix(".py")


@cache
def imports_of(path: Path) -> list[str]:
    """Every module that is imported anywhere in the file, in full."""
    found = []
    for node in statements_in(tree_of(path)):
        if isinstance(node, ast.Import):
            found += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path.name} has a relative import"
            assert node.module is not None
            for alias in node.names:
                name = f"{node.module}.{alias.name}"
                found.append(name if name in MODULE_NAMES else node.module)
    return found


def name_of(path: Path) -> str:
    return str(path.relative_to(PROJECT))


def layer_of(module: str) -> int:
    parts = module.split(".")[1:] or ["__init__"]
    name = ".".join(parts[:2])
    return LAYERS.index(name if name in LAYERS else parts[0])


def test_packages_import_only_earlier_layers() -> None:
    wrong = [
        f"{name_of(path)} imports {imported}"
        for path in MODULES
        for imported in imports_of(path)
        if imported.partition(".")[0] == "respraft" and layer_of(imported) > layer_of(module_of(path))
    ]
    assert not wrong


def test_there_are_no_import_cycles() -> None:
    TopologicalSorter({module_of(path): set(imports_of(path)) for path in MODULES}).prepare()


def test_what_is_sans_io_cannot_reach_the_outside_world() -> None:
    for path in MODULES:
        if part_of(path) in SANS_IO or str(path.relative_to(SOURCE)) in SANS_IO_MODULES:
            reached = {name.split(".")[0] for name in imports_of(path)} & OUTSIDE_WORLD
            assert not reached, f"{name_of(path)} must not import {sorted(reached)}: it comes in from outside"


def test_modules_begin_with_what_they_are() -> None:
    for path in MODULES:
        assert has_docstring(path), f"{name_of(path)} has no docstring: what it is, what it promises"


def test_no_name_is_as_vague_as_manager_or_util() -> None:
    for path in MODULES + TESTS:
        assert not BANNED_WORDS.search(path.stem), f"{name_of(path)}: say what it does"
        if not BANNED_WORDS.search(path.read_text(encoding="utf-8")):
            continue
        for node in ast.walk(tree_of(path)):  # Names only: a sentence may say "handler".
            name = getattr(node, "name", None) or getattr(node, "id", None) or getattr(node, "arg", None)
            if isinstance(name, str):
                banned = BANNED_WORDS.search(FOREIGN_WORDS.sub("", name))
                assert not banned, f"{name_of(path)}: {name}: say what it does"


def test_no_file_has_a_note_of_unfinished_work_or_a_home_directory() -> None:
    for path in MODULES + TESTS:
        text = path.read_text(encoding="utf-8")
        for unwanted in ("TODO", "FIXME", "XXX", "/home/", "/root/", "/Users/"):
            assert unwanted not in text, f"{unwanted} in {name_of(path)}"


def test_test_files_begin_with_what_they_prove() -> None:
    silent = [name_of(path) for path in TESTS if not has_docstring(path)]
    assert not silent


SHORT_TASKS: Final = {
    "bootstrap/arrival.py": "its job awaits it",
    "bootstrap/inquiry.py": "one question",
    "cli/proxy/dialer.py": "one dial",
    "cli/proxy/process.py": "releases memory; a proxy has no runner",
    "library/async_node.py": "opens the directory",
    "library/blocking.py": "one call",
    "net/tls.py": "one handshake",
    "node/node.py": "closes a failed node",
    "node/snapshots.py": "one snapshot",
    "peer/dialer.py": "one dial",
    "peer/snapshot_network.py": "one snapshot",
    "services/backups/schedule.py": "its job awaits it",
    "services/backups/source.py": "one snapshot",
    "services/saving/dumps.py": "one save",
    "services/saving/last_save.py": "one save",
    "services/saving/sync.py": "one SYNC",
}


def test_only_the_runner_starts_lasting_tasks() -> None:
    starting = {
        str(path.relative_to(SOURCE))
        for path in MODULES
        if re.search(r"create_task|ensure_future", path.read_text(encoding="utf-8"))
    }
    assert starting == {"runtime/jobs.py", *SHORT_TASKS}, "use `Jobs` or `Tasks` of runtime/jobs.py"


ASK_FOR_PRESENCE: Final = {
    "manual.py": "files of the installation",
    "cli/docs.py": "files of the installation",
    **dict.fromkeys(
        (
            *("backup/coverage.py", "backup/group_set.py", "backup/inspection.py", "backup/log_archive.py"),
            *("backup/object_storage.py", "backup/paths.py", "backup/retention.py"),
            *("bootstrap/empty_start.py", "cli/data/commands.py", "cli/data/importing.py"),
            *("cli/data/sources.py", "services/backups/ownership_check.py", "services/backups/schedule.py"),
        ),
        "a BackupPath",
    ),
}


def test_no_error_of_a_file_system_is_taken_for_a_missing_file() -> None:
    lenient = re.compile(r"\.(exists|is_file|is_dir)\(\)|[ (]Path\.(exists|is_file|is_dir)\b")
    asking = {str(path.relative_to(SOURCE)) for path in MODULES if lenient.search(path.read_text("utf-8"))}
    assert asking == set(ASK_FOR_PRESENCE), "use the functions of presence.py"


def test_the_logger_name_of_the_manual_stays() -> None:
    source = "".join(path.read_text(encoding="utf-8") for path in MODULES)
    assert 'getLogger("respraft.audit")' in source
    assert "getLogger(__name__)" not in source, "a move of that file would rename its logger"


def test_a_proxied_connection_replaces_only_the_stated_interface() -> None:
    def methods(module: str, name: str) -> set[str]:
        tree = ast.parse((SOURCE / "server" / "connections" / f"{module}.py").read_text())
        [found] = [each for each in tree.body if isinstance(each, ast.ClassDef) and each.name == name]
        return {each.name for each in found.body if isinstance(each, ast.FunctionDef)}

    inherited = methods("socket", "ClientSocket") | methods("connection", "ClientConnection")
    replaced = methods("proxied", "ProxiedConnection") & inherited
    assert replaced - set(dir(asyncio.Protocol)) == methods("carrier", "Carrier")
