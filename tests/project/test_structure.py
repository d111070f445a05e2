"""What keeps the code habitable is held by tests, not by good will: layers, sizes, words."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

PROJECT: Final = Path(__file__).parents[2]
SOURCE: Final = PROJECT / "respraft"
MODULES: Final = sorted(SOURCE.rglob("*.py"))
TESTS: Final = sorted(path for path in (PROJECT / "tests").rglob("*.py") if path != Path(__file__))

# Arrows point down only (docs/architecture.md). `replica` knows its machine as a Protocol of its own.
ALLOWED: Final = {
    "activity": set(),
    "columns": set(),
    "raft": {"raft", "config"},
    "resp": {"resp", "config"},
    "rdb": {"rdb"},
    "scripts": {"scripts", "resp"},
    "peer": {"peer", "raft", "config", "tls"},
    "storage": {"storage", "raft", "config"},
    "keyspace": {"keyspace", "resp", "storage", "config"},
    "commands": {
        "activity",
        "commands",
        "keyspace",
        "rdb",
        "resp",
        "scripts",
        "storage",
        "columns",
        "config",
    },
    "replica": {"activity", "build", "replica", "raft", "columns", "config"},
    "node": {"exit_codes", "node", "replica", "peer", "storage", "raft", "config", "secret_file", "tls"},
    "logs": set(),
    "watchdog": {"activity", "exit_codes", "logs"},
    "skip": {"commands", "config", "raft", "replica", "resp", "storage"},
    "server": {
        "activity",
        "watchdog",
        "backup",
        "build",
        "columns",
        "config_backup",
        "config_rewrite",
        "diagnosis",
        "exit_codes",
        "histograms",
        "preflight",
        "server",
        "node",
        "replica",
        "peer",
        "commands",
        "keyspace",
        "resp",
        "scripts",
        "storage",
        "raft",
        "config",
        "metrics",
        "tls",
    },
    "library": {
        "activity",
        "library",
        "preflight",
        "server",
        "node",
        "replica",
        "commands",
        "keyspace",
        "resp",
        "storage",
        "raft",
        "config",
    },
    "testing": {"raft", "storage"},
    "build": set[str](),
    "exit_codes": set[str](),
    "config": {"config_backup", "config_client", "config_raft", "config_tls", "config_value"},
    "config_backup": {"config_value"},
    "config_client": {"config_tls", "config_value"},
    "config_raft": {"config_value"},
    "config_tls": {"config_value"},
    "tls": {"config"},
    "config_value": set[str](),
    "config_rewrite": {"config", "config_file", "storage"},
    "config_file": {"config", "config_value", "secret_file"},
    "secret_file": {"config_value"},
    "preflight": {"config", "tls"},
    "recover": {"config", "raft", "replica", "storage"},
    "histograms": set[str](),
    "metrics": {"build", "histograms"},
    "launcher": {"config", "config_file"},
    "repair": {"config", "raft", "replica", "storage"},
    "backup": {
        "backup",
        "build",
        "config",
        "connection",
        "keyspace",
        "node",
        "peer",
        "raft",
        "replica",
        "storage",
    },
    "connection": {"config_value", "secret_file"},
    "progress": set[str](),
    "diagnosis": {"config_value"},
    "completion": set[str](),
    "overview": {"config_value", "connection", "diagnosis"},
    "load": set[str](),
    "bench": {"connection", "load"},
    "bigkeys": {"connection"},
    "look_commands": {
        "bench",
        "bigkeys",
        "config_value",
        "connection",
        "exit_codes",
        "overview",
        "progress",
    },
    "migration": {
        "build",
        "commands",
        "config",
        "connection",
        "keyspace",
        "migration",
        "rdb",
        "replica",
        "storage",
    },
    "data_commands": {
        "backup",
        "config_file",
        "config_value",
        "connection",
        "exit_codes",
        "look_commands",
        "migration",
        "preflight",
        "progress",
        "rdb",
        "storage",
    },
    "cli": {
        "logs",
        "skip",
        "build",
        "completion",
        "data_commands",
        "config",
        "exit_codes",
        "look_commands",
        "config_file",
        "launcher",
        "preflight",
        "recover",
        "repair",
        "secret_file",
        "server",
        "storage",
    },
    "__main__": {"cli"},
    "__init__": {"build", "config", "library", "raft", "storage"},
}

# What a part that is said to do no I/O, and to know no clock, must not even be able to reach. The replica
# logs what an operator must hear of; the core says nothing at all.
SANS_IO: Final = ("raft", "replica", "resp")
SANS_IO_MODULES: Final = ("node/driver.py",)  # The simulator runs it.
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

FUNCTION_LINES_MAX: Final = 80
BANNED_WORDS: Final = re.compile(r"Manager|Handler|Helper|\butils?\b|_utils?\b|\butils?_", re.IGNORECASE)
# Names that other libraries chose, and that cannot be avoided where they are used.
FOREIGN_WORDS: Final = re.compile(
    r"contextmanager|TimerHandle\b|StreamHandler|add_signal_handler|remove_signal_handler|"
    r"set_exception_handler|call_exception_handler|BaseHTTPRequestHandler|AbstractContextManager|"
    r"attribute_handlers|faulthandler"
)


@cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(path.read_text(encoding="utf-8"))


@cache
def nodes_of(path: Path) -> tuple[ast.AST, ...]:
    return tuple(ast.walk(tree_of(path)))


def part_of(path: Path) -> str:
    """The part of the project that a module belongs to: its package, or its own name at the top."""
    return path.relative_to(SOURCE).parts[0].removesuffix(".py")


def imports_of(path: Path) -> Iterator[str]:
    """Every module that is imported anywhere in the file, in full."""
    for node in nodes_of(path):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path.name} has a relative import"
            assert node.module is not None
            if node.module == "respraft":
                yield from (f"respraft.{alias.name}" for alias in node.names)
            else:
                yield node.module


def name_of(path: Path) -> str:
    return str(path.relative_to(PROJECT))


def test_imports_point_downwards() -> None:
    for path in MODULES:
        part = part_of(path)
        assert part in ALLOWED, f"{part} is a new part; say in ALLOWED what it may import"
        ours = {name.split(".")[1] for name in imports_of(path) if name.startswith("respraft.")}
        strangers = ours - ALLOWED[part]
        assert not strangers, f"{name_of(path)} must not import {sorted(strangers)}"


def test_what_is_sans_io_cannot_reach_the_outside_world() -> None:
    for path in MODULES:
        if part_of(path) in SANS_IO or str(path.relative_to(SOURCE)) in SANS_IO_MODULES:
            reached = {name.split(".")[0] for name in imports_of(path)} & OUTSIDE_WORLD
            assert not reached, f"{name_of(path)} must not import {sorted(reached)}: it comes in from outside"


def test_modules_begin_with_what_they_are() -> None:
    for path in MODULES:
        docstring = ast.get_docstring(tree_of(path))
        assert docstring, f"{name_of(path)} has no docstring: what it is, what it promises"


def test_functions_are_short() -> None:
    for path in MODULES + TESTS:
        for node in nodes_of(path):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                assert node.end_lineno is not None
                lines = node.end_lineno - node.lineno + 1
                assert lines <= FUNCTION_LINES_MAX, f"{name_of(path)}: {node.name} has {lines} lines"


def test_public_functions_and_classes_say_what_they_promise() -> None:
    for path in MODULES:
        if path.name == "testing.py":
            continue  # Its functions are tests, whose names say what they check.
        for node in tree_of(path).body:
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
                described = node.name.startswith("_") or ast.get_docstring(node)
                assert described, f"{name_of(path)}: {node.name} has no docstring"


def test_the_words_are_ours() -> None:
    for path in MODULES + TESTS:
        for node in nodes_of(path):  # Names only: a sentence may say "handler".
            name = getattr(node, "name", None) or getattr(node, "id", None) or getattr(node, "arg", None)
            if isinstance(name, str):
                banned = BANNED_WORDS.search(FOREIGN_WORDS.sub("", name))
                assert not banned, f"{name_of(path)}: {name}: say what it does"
        assert not BANNED_WORDS.search(path.stem), f"{name_of(path)}: say what it does"


def test_nothing_unfinished_and_no_one_elses_machine() -> None:
    for path in MODULES + TESTS:
        text = path.read_text(encoding="utf-8")
        for unwanted in ("TODO", "FIXME", "XXX", "/home/", "/root/", "/Users/"):
            assert unwanted not in text, f"{unwanted} in {name_of(path)}"


def test_test_files_begin_with_what_they_prove() -> None:
    silent = [name_of(path) for path in TESTS if not ast.get_docstring(tree_of(path))]
    assert not silent
