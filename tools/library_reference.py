"""The entries of docs/library-reference.md, from the signatures and docstrings of the public names."""

import ast
import dataclasses
import re
from collections.abc import Iterator
from importlib import import_module
from typing import Final

import respraft
from respraft.testing import LOG_STORE_TESTS
from tools.markdown import link, size, table
from tools.source import find, members, one_line, source

_FIRST: Final = {
    "Nodes": ("AsyncNode", "Node", "AsyncCalls", "Calls", "Lead", "Status", "Entry"),
    "Clients": ("Client", "AsyncClient"),
    "State machines": ("Machine", "Context", "write", "read", "upgrade", "command"),
    "Settings": ("Configuration", "Member", "RaftConfig", "StorageConfig", "TlsConfig"),
}
"""The other public names are errors, or belong to a log store."""

_INTERNAL: Final = (
    "Configuration.to_config",
    "Machine.own_commands",
    "RaftConfig.heartbeat_ticks",
    "RaftConfig.election_ticks",
)

_Function = ast.FunctionDef | ast.AsyncFunctionDef


def library_reference() -> str:
    """Return a table of contents, and an entry for each public name."""
    errors = sorted(filter(_is_error, respraft.__all__), key=_ancestry)
    placed = {*errors, "LogStore", "__version__", *(name for names in _FIRST.values() for name in names)}
    sections = {**_FIRST, "Errors": (), "Log stores": ("LogStore", *sorted({*respraft.__all__} - placed))}
    texts = {title: [_entry("respraft", name) for name in names] for title, names in sections.items()}
    texts["Errors"] = [table(("error", "base classes", "meaning"), map(_error, errors))]
    sections["respraft.testing"] = ("Cluster", "check_machine", "LogHome", "LOG_STORE_TESTS")
    texts["respraft.testing"] = [
        *(_entry("respraft.testing", name) for name in sections["respraft.testing"]),
        "".join(f"- `{check.__name__}`\n" for check in LOG_STORE_TESTS),
    ]
    contents = "".join(
        f"- {link(title)}{': ' if names else ''}{', '.join(map(link, names))}\n"
        for title, names in sections.items()
    )
    return "\n".join([contents, *(part for title in texts for part in (f"## {title}\n", *texts[title]))])


def _is_error(name: str) -> bool:
    value = getattr(respraft, name)
    return isinstance(value, type) and issubclass(value, Exception)


def _ancestry(name: str) -> list[str]:
    """Order errors as a tree: each one follows its base class."""
    public = [each.__name__ for each in getattr(respraft, name).__mro__ if each.__name__ in respraft.__all__]
    return ["" if each == "Error" else each for each in reversed(public)]


def _error(name: str) -> tuple[str, str, str]:
    module, definition, docstring = find("respraft", name)
    assert isinstance(definition, ast.ClassDef)
    text = one_line(docstring)
    for method, statement, explanation in members(definition.body):
        if method == "__init__" and isinstance(statement, _Function):
            text += f" `{_signature(module, name, statement)}`: {one_line(explanation.replace('Args:', ''))}"
    return f"`{name}`", ", ".join(f"`{ast.unparse(base)}`" for base in definition.bases), text


def _entry(package: str, name: str) -> str:
    module, statement, docstring = find(package, name)
    parts = [f"### {name}\n"]
    if isinstance(statement, _Function):
        parts.append(f"`{_signature(module, name, statement)}`\n")
    parts.append(_prose(docstring))
    if isinstance(statement, ast.ClassDef):
        owner = getattr(import_module(package), name)
        found = [each for each in _members(module, statement) if f"{name}.{each[0]}" not in _INTERNAL]
        found.sort(key=lambda each: each[0] != "__init__")  # It may be that of a base.
        fields = [_field(module, owner, *each) for each in found if not isinstance(each[1], _Function)]
        parts.append(table(("field", "type", "default", "meaning"), fields) if fields else "")
        for method, function, text in found:
            if isinstance(function, _Function) and text:
                title = name if method == "__init__" else f"{name}.{method}"
                parts += [f"**`{_signature(module, title, function)}`**\n", _prose(text)]
    return "\n".join(filter(None, parts))


def _members(module: str, definition: ast.ClassDef) -> Iterator[tuple[str, ast.stmt, str]]:
    """Yield the public members of a class, with those of `__init__` and of bases that have no entry."""
    for name, statement, docstring in members(definition.body):
        if name == "__init__" and isinstance(statement, _Function):
            yield from (each for each in members(statement.body) if each[2] and each[0][0] != "_")
        if name == "__init__" or name[0] != "_":
            yield name, statement, docstring
    for base in [ast.unparse(each).partition("[")[0] for each in definition.bases]:
        if base not in (*respraft.__all__, "Generic", "Protocol", "NamedTuple", "msgspec.Struct"):
            base_module, statement, _ = find(module, base)
            assert isinstance(statement, ast.ClassDef)
            yield from _members(base_module, statement)


def _field(module: str, owner: type, name: str, statement: ast.stmt, docstring: str) -> tuple[str, ...]:
    if not isinstance(statement, ast.AnnAssign):
        return f"`{name}`", "", "", docstring
    kind = re.sub(r"Annotated\[(\w+),.*", r"\1", ast.unparse(statement.annotation))
    comment = source(module).splitlines()[statement.lineno - 1].partition("  # ")[2]
    in_class = isinstance(statement.target, ast.Name)  # What `__init__` assigns is no default.
    default = f"`{ast.unparse(statement.value)}`" if statement.value and in_class else ""
    if default and dataclasses.is_dataclass(owner):
        value = owner.__dataclass_fields__[name].default
        default = f"`{kind}()`" if value is dataclasses.MISSING else f"`{value!r}`"
        default = size(value) if "bytes" in name and value else default
    return f"`{name}`", f"`{kind}`", default, docstring or comment


def _signature(module: str, name: str, function: _Function) -> str:
    if "property" in map(ast.unparse, function.decorator_list):
        return f"{name}: {ast.unparse(function.returns)}"
    arguments = re.sub(r"^self(, )?", "", ast.unparse(function.args))
    constants = vars(import_module(module))
    arguments = re.sub(r"=([A-Z_]+)\b", lambda found: f"={constants[found[1]]!r}", arguments)
    returns = "" if function.name == "__init__" else f" -> {ast.unparse(function.returns)}"
    prefix = "async " if isinstance(function, ast.AsyncFunctionDef) else ""
    return f"{prefix}{name}({arguments.replace('=', ' = ')}){returns}"


def _prose(docstring: str) -> str:
    """Return a docstring as Markdown. The items of Args and Raises become lists."""
    paragraphs = []
    for paragraph in filter(None, docstring.split("\n\n")):
        title, _, rest = paragraph.partition(":\n")
        if title in ("Args", "Raises"):
            items = [one_line(item).split(": ", 1) for item in re.split(r"\n    (?=\S)", rest)]
            raises = "Raises " * (title == "Raises")
            paragraphs.append("".join(f"- {raises}`{name}`: {text}\n" for name, text in items))
        else:
            paragraphs.append(one_line(paragraph) + "\n")
    return "\n".join(paragraphs)
