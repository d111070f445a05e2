"""The syntax of a command, from the arguments that COMMAND DOCS has."""

from collections.abc import Mapping
from typing import Any

from respraft.engine.catalog.definition import Definition
from respraft.engine.catalog.documentation import docs_of


def syntax(definition: Definition) -> str:
    """Return the command in the notation of Redis: `GETEX key [EX seconds | PERSIST]`."""
    arguments = docs_of(definition).get("arguments", [])
    return " ".join([definition.name.decode().replace("|", " "), *map(_argument_syntax, arguments)])


def _argument_syntax(description: Mapping[str, Any]) -> str:
    kind, flags = description["type"], description.get("flags", ())
    token = description.get("token", "")
    parts = [_argument_syntax(part) for part in description.get("arguments", [])]
    if kind == "oneof":
        is_enclosed = list(flags) == ["optional"] and not token
        value = " | ".join(parts) if is_enclosed else f"<{' | '.join(parts)}>"
    elif kind == "block":
        value = " ".join(parts)
    else:
        value = "" if kind == "pure-token" else description.get("display_text", description["name"])
    text = f"{token} {value}".strip()
    if "multiple" in flags:
        text += f" [{text if 'multiple_token' in flags else value} ...]"
    return f"[{text}]" if "optional" in flags else text
