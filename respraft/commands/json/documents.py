"""JSON commands that set, get, delete and describe values of any type."""

from typing import Any, Final

from respraft.commands.json.document import (
    KEY,
    OPTIONAL_PATH,
    PATH,
    VALUE,
    Document,
    json_command,
    no_path,
    number_reply,
    path_in,
    spend_on_copies,
    text_of,
    type_name,
)
from respraft.engine.catalog.definition import (
    ALL_BUT_LAST,
    DENY_OOM,
    NO_KEYS,
    READONLY,
    RETURNS_DATA,
    SECOND,
    WRITE,
    Args,
    KeyRange,
)
from respraft.engine.catalog.documentation import argument
from respraft.engine.charges import charged_help
from respraft.engine.context import Context
from respraft.engine.effects import MODULE_EVENT
from respraft.json.path import ROOT, Path, parse_path
from respraft.json.select import Place
from respraft.json.text import Spend, Style, compact, is_number, load, normalized, parse, styled
from respraft.keyspace.rows.record import JSON
from respraft.resp.errors import ReplyError, over_limit, syntax_error, wrong_arity
from respraft.resp.replies import OK, ByProtocol, Reply, SimpleString

STYLE_BYTES_MAX: Final = 256

_STYLE_OPTIONS: Final = (b"INDENT", b"NEWLINE", b"SPACE")
_PRECISIONS: Final = (b"FP16", b"BF16", b"FP32", b"FP64")

_CONDITIONS: Final = [argument(each.lower(), "pure-token", token=each) for each in ("NX", "XX")]
_STYLES: Final = [argument("text", token=each.decode(), optional=True) for each in _STYLE_OPTIONS]
_HELP: Final = ("MEMORY <key> [<path>]", "    Return the length of a value's compact form.")


@json_command(
    "SET", -4, WRITE | DENY_OOM, [KEY, PATH, VALUE, argument("if", "oneof", optional=True, parts=_CONDITIONS)]
)
def set_(ctx: Context, args: Args) -> Reply:
    """Replace the values at a path, or add a member to an object."""
    condition, options = b"", iter(args[4:])
    for option in options:
        word = option.upper()
        if word in (b"NX", b"XX") and not condition:
            condition = word
        elif word != b"FPHA" or next(options, b"").upper() not in _PRECISIONS:
            raise syntax_error()
    return OK if _set(ctx, args[1], args[2], args[3], condition, "json.set") else None


@json_command(
    "MSET",
    -4,
    WRITE | DENY_OOM,
    [argument("triplet", "block", multiple=True, parts=[KEY, PATH, VALUE])],
    KeyRange(1, -1, 3),
)
def mset(ctx: Context, args: Args) -> Reply:
    """Set values in several keys, or none of them."""
    if len(args) % 3 != 1:
        raise wrong_arity("json.mset")
    for at in range(1, len(args), 3):
        ctx.budget.spend(4)
        if not _set(ctx, args[at], args[at + 1], args[at + 2], b"", "json.mset"):
            raise no_path(args[at + 1])
    return OK


@json_command("MERGE", 4, WRITE | DENY_OOM, [KEY, PATH, VALUE])
def merge(ctx: Context, args: Args) -> Reply:
    """Apply a merge patch (RFC 7396) to the values at a path."""
    document, path = Document(ctx, args[1]), parse_path(args[2], ctx.budget.spend)
    places = document.select(path) if document.exists else []
    if not places:
        return OK if _set(ctx, args[1], args[2], args[3], b"", "json.merge") else None
    patch = parse(args[3], ctx.budget.spend, ctx.compat)
    spend_on_copies(ctx, args[3:], len(places))
    for parent, name in reversed(places):  # Inner values first, because an outer one is replaced by a copy.
        parent[name] = _merged(parent[name], patch, ctx.budget.spend)
    document.save("json.merge")
    return OK


@json_command(
    "GET", -2, READONLY | RETURNS_DATA, [KEY, *_STYLES, argument("path", optional=True, multiple=True)]
)
def get(ctx: Context, args: Args) -> bytes | None:
    """Return the values at some paths as JSON."""
    texts: list[bytes] = []
    style: dict[bytes, bytes] = {}
    rest = iter(args[2:])
    for arg in rest:
        word = arg.upper()
        if word in _STYLE_OPTIONS and (text := next(rest, None)) is not None:
            if len(text) > STYLE_BYTES_MAX:
                raise over_limit(f"{word.decode()} may have {STYLE_BYTES_MAX} bytes at most")
            style[word] = text
        elif word == b"FORMAT" and ctx.compat.json_of_redis_8_8 and (text := next(rest, None)) is not None:
            if text.upper() != b"STRING":
                raise ReplyError("ERR", "this FORMAT is refused: respraft has only STRING")
        elif word != b"NOESCAPE":  # Only what JSON requires is escaped.
            texts.append(arg)
    paths = {text: parse_path(text, ctx.budget.spend) for text in texts} or {b".": ROOT}
    document = Document(ctx, args[1])
    if not document.exists:
        return None
    is_legacy = all(path.is_legacy for path in paths.values())
    found = [_get(ctx, document, text, path, is_legacy) for text, path in paths.items()]
    reply = found[0]
    if len(texts) > 1:
        named = zip(paths, found, strict=True)
        reply = b"{%b}" % b",".join([b"%b:%b" % (compact(text.decode()), each) for text, each in named])
    return _styled(ctx, reply, Style(*[style.get(each, b"") for each in _STYLE_OPTIONS])) if style else reply


@json_command(
    "MGET", -3, READONLY | RETURNS_DATA, [argument("key", "key", multiple=True), PATH], ALL_BUT_LAST
)
def mget(ctx: Context, args: Args) -> list[bytes | None]:
    """Return the values at a path for each key, or nil."""
    path = parse_path(args[-1], ctx.budget.spend)
    replies: list[bytes | None] = []
    for key in args[1:-1]:
        ctx.budget.spend(4)
        record = ctx.find(key)
        is_json = record is not None and record.type == JSON
        replies.append(_matches(ctx, Document(ctx, key), path, path.is_legacy) if is_json else None)
    return replies


@json_command("FORGET", -2, WRITE, [KEY, OPTIONAL_PATH])
@json_command("DEL", -2, WRITE, [KEY, OPTIONAL_PATH])
def del_(ctx: Context, args: Args) -> int:
    """Delete the values at a path, or the key for the root."""
    document, path = _open(ctx, args[1:])
    if not document.exists:
        return 0
    if not path.segments:
        ctx.delete(args[1])
        ctx.notify(MODULE_EVENT, "json.del", args[1])
        return 1
    places = _outermost(ctx, document, path)
    arrays: dict[int, tuple[list[Any], set[int]]] = {}
    for parent, name in places:
        if type(parent) is dict:
            del parent[name]
        else:
            arrays.setdefault(id(parent), (parent, set()))[1].add(name)
    for array, gone in arrays.values():
        array[:] = [value for index, value in enumerate(array) if index not in gone]
    if places and ctx.compat.json_of_redis_8_8 and not document.box[0]:
        ctx.delete(args[1])
        ctx.notify(MODULE_EVENT, "json.del", args[1])
    elif places:
        document.save("json.del")
    return len(places)


@json_command("CLEAR", -2, WRITE, [KEY, OPTIONAL_PATH])
def clear(ctx: Context, args: Args) -> int:
    """Empty the objects and arrays at a path, and set its numbers to 0."""
    document, path = _open(ctx, args[1:])
    cleared = 0
    for parent, name in _outermost(ctx, document, path):
        value = parent[name]
        if value and (is_number(value) or isinstance(value, (dict, list))):
            parent[name] = 0 if is_number(value) else type(value)()
            cleared += 1
    if cleared:
        document.save("json.clear")
    return cleared


@json_command("TYPE", -2, READONLY, [KEY, OPTIONAL_PATH])
def type_(ctx: Context, args: Args) -> Reply:
    """Return the types of the values at a path."""
    document, path = _open(ctx, args[1:])
    names = [type_name(value) for value in document.values(path)] if document.exists else None
    reply: Reply = names
    if path.is_legacy:
        reply = names[0] if names else None
    return ByProtocol(reply, [reply])


@json_command("RESP", -2, READONLY | RETURNS_DATA, [KEY, OPTIONAL_PATH])
def resp(ctx: Context, args: Args) -> Reply:
    """Return the values at a path as nested arrays."""
    document, path = _open(ctx, args[1:])
    if not document.exists:
        return None
    values = document.values(path)
    if not path.is_legacy:
        return [_as_reply(ctx, value) for value in values]
    if not values:
        raise no_path(args[2])
    return _as_reply(ctx, values[0])


@json_command("DEBUG|MEMORY", -3, READONLY, [KEY, OPTIONAL_PATH], SECOND)
def memory(ctx: Context, args: Args) -> Reply:
    """Return the stored bytes of the values at a path."""
    document, path = _open(ctx, args[2:])
    sizes = [len(text_of(ctx, value)) for value in document.values(path)] if document.exists else []
    if not path.is_legacy:
        return sizes
    if document.exists and not sizes:
        raise no_path(args[3])
    return sum(sizes[:1])


@json_command("DEBUG|HELP", 2, READONLY, [], NO_KEYS)
def help_(ctx: Context, _args: Args) -> Reply:
    """Explain the subcommands."""
    return charged_help(ctx, "JSON.DEBUG", _HELP)


def _open(ctx: Context, args: Args) -> tuple[Document, Path]:
    """Take the arguments `key [path]`."""
    if len(args) > 2:
        raise syntax_error()
    return Document(ctx, args[0]), path_in(ctx, args[1:])


def _set(ctx: Context, key: bytes, path_text: bytes, text: bytes, condition: bytes, event: str) -> bool:
    """Tell whether something was set."""
    spend = ctx.budget.spend
    document, path = Document(ctx, key), parse_path(path_text, spend)
    if not path.segments:
        text = normalized(text, spend, ctx.compat)
        if condition == (b"NX" if document.exists else b"XX"):
            return False
        document.replace(text, event)
        return True
    value = parse(text, spend, ctx.compat)
    if not document.exists:
        if condition == b"XX":
            return False
        raise ReplyError("ERR", "new objects must be created at the root")
    places = document.select(path)
    if condition == (b"NX" if places else b"XX"):
        return False
    places = places or _new_place(document, path)
    spend_on_copies(ctx, [text], len(places))
    for parent, name in places:
        parent[name] = value
    if places:
        document.save(event)
    return bool(places)


def _new_place(document: Document, path: Path) -> list[Place]:
    """Return the place of a new member, if its object exists."""
    if not path.is_static:
        raise ReplyError("ERR", "wrong static path: to add a member, a path may have only names and indexes")
    [name] = path.segments[-1].selectors
    if not isinstance(name, str):
        raise ReplyError("ERR", "array index out of range")
    return [(parent, name) for parent in document.values(Path(path.segments[:-1])) if type(parent) is dict]


def _merged(target: Any, patch: Any, spend: Spend) -> Any:
    """Return the result of a patch. It shares values with both, and changes neither."""
    if type(patch) is not dict:
        return patch
    merged = dict(target) if type(target) is dict else {}
    spend(1 + len(patch) + len(merged) // 16)
    for name, value in patch.items():
        if value is None:
            merged.pop(name, None)
        else:
            merged[name] = _merged(merged.get(name), value, spend)
    return merged


def _outermost(ctx: Context, document: Document, path: Path) -> list[Place]:
    """Return each place of a path once, and none that lies within the value of another."""
    places = {(id(parent), name): (parent, name) for parent, name in document.select(path)}
    ctx.budget.spend(len(places))
    within: set[int] = set()
    if any(segment.descends for segment in path.segments):
        values = [parent[name] for parent, name in places.values()]
        while values:
            value = values.pop()
            if isinstance(value, (dict, list)) and id(value) not in within:
                ctx.budget.spend(1 + len(value) // 4)
                within.add(id(value))
                values += value.values() if isinstance(value, dict) else value
    return [place for place in places.values() if id(place[0]) not in within]


def _get(ctx: Context, document: Document, text: bytes, path: Path, is_legacy: bool) -> bytes:
    found = _matches(ctx, document, path, is_legacy)
    if found is None:
        raise no_path(text)
    return found


def _matches(ctx: Context, document: Document, path: Path, is_legacy: bool) -> bytes | None:
    """Return the first value at a legacy path, or else an array of all."""
    if path.segments:
        texts = [text_of(ctx, value) for value in document.values(path)[: 1 if is_legacy else None]]
    else:
        texts = [document.text()]
    if not is_legacy:
        return b"[%b]" % b",".join(texts)
    return texts[0] if texts else None


def _styled(ctx: Context, text: bytes, style: Style) -> bytes:
    parts: list[bytes] = []

    def write(part: bytes) -> None:
        ctx.budget.spend(1)
        ctx.budget.touch(len(part))
        parts.append(part)

    styled(load(text, ctx.budget.spend, ctx.compat), style, write)
    return b"".join(parts)


def _as_reply(ctx: Context, value: Any) -> Reply:
    ctx.budget.spend(1)
    if type(value) is str:
        ctx.budget.touch(len(value))
        return value.encode()
    if type(value) is bool:
        return SimpleString("true" if value else "false")
    if not isinstance(value, (dict, list)):
        return None if value is None else number_reply(value)
    parts: list[Reply] = [SimpleString("{" if isinstance(value, dict) else "[")]
    for each in [each for item in value.items() for each in item] if isinstance(value, dict) else value:
        parts.append(_as_reply(ctx, each))
    return parts
