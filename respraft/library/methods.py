"""Encodes the calls of typed methods, and their results.

    RAFT.CALL name arguments signature      a write, in the log and on the client port
    RAFT.QUERY name arguments signature     a read

The arguments are a MessagePack map of those that the caller has passed. The signature is `hash name=hash
...`: a hash for the method, and one for the type of each of these arguments. msgspec would silently drop a
field that it does not know, so a node must know with which types the caller has encoded (`code.py`).

The reply is `+` and the result, or `-` and the refusal (`refusals.py`). A result that its annotation would
change (`arrival.py`) is `=` and a tree (`values.py`), or a text if it has none. Such an argument is refused:
a tree names classes, which the code of another member may lack.
"""

import inspect
import typing
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from hashlib import blake2b
from types import SimpleNamespace
from typing import Any, Final, TypedDict

import msgspec

from respraft.engine.catalog import definition
from respraft.engine.catalog.definition import Definition, Kind
from respraft.engine.catalog.documentation import argument
from respraft.library.arrival import Arrival
from respraft.library.canonical import digest_of
from respraft.library.commands import DECLARED, WRITE, signature_of
from respraft.library.declarations import KIND, marked
from respraft.library.errors import CommandError, ReplyLost
from respraft.library.plain import SCALARS, plain_parts
from respraft.library.refusals import rebuilt
from respraft.library.values import Form, Scope

CALL: Final = b"RAFT.CALL"
QUERY: Final = b"RAFT.QUERY"

RETURNED: Final = b"+"
AS_TREE: Final = b"="
REFUSED: Final = b"-"

COMMAND_BYTES_MAX: Final = 64 << 20
"""Maximum size of a command or query. Redis clients have the same limit."""

SHAPES_MAX: Final = 1024
"""Combinations of arguments for which a decoder is kept."""

Decode = Callable[[bytes], dict[str, Any]]

DEFINITIONS: Final = tuple(
    Definition(
        name=name,
        arity=4,
        kind=kind,
        flags=flags,
        documentation={
            "summary": f"Calls a typed {kind.value} of the state machine, for respraft.Client",
            "since": "0.8.0",
            "group": "module",
            "complexity": "",
            "arguments": [argument("method"), argument("arguments"), argument("signature")],
        },
    )
    for name, kind, flags in ((CALL, Kind.WRITE, definition.WRITE), (QUERY, Kind.READ, definition.READONLY))
)

_HOOKS: Final = ("__post_init__", "__attrs_post_init__")
_NO_PART_OF_A_TYPE: Final = ("name", "default", "default_factory", "extra", "extra_json_schema")

_encode: Final = msgspec.msgpack.encode


class Method:
    """One method of a class of state machines."""

    def __init__(self, machine: type, name: str, *, is_write: bool, is_typed: bool) -> None:
        """Read the annotations, which may name classes further down in the module. Raises TypeError."""
        self.name: Final = name
        self.function: Final = getattr(machine, name)
        self.is_write: Final = is_write
        self.is_typed: Final = is_typed
        """False: it is only a Redis command."""
        self._machine = machine
        self._words = [CALL if is_write else QUERY, name.encode()]
        signature = signature_of(self.function)
        parameters = list(signature.parameters.values())[2:]
        for each in parameters:
            if (
                each.kind not in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY)
                or each.annotation is each.empty
            ):
                raise TypeError(
                    f"argument {each.name} of {name} needs an annotation, and must not have * or / around it"
                )
        self._types = {each.name: self._resolved(each.name, each.annotation) for each in parameters}
        self._positional = [each.name for each in parameters if each.kind is each.POSITIONAL_OR_KEYWORD]
        self._required = {each.name for each in parameters if each.default is each.empty}
        returned = signature.return_annotation
        result = self._resolved("the result", Any if returned is signature.empty else returned)
        self._decode_result = msgspec.msgpack.Decoder(result).decode
        has_collection = _has_collection(result, set())
        self.result_hash: Final = _hash_of(result) + "c" * has_collection
        self._has_open_result = has_collection or _is_open(result)
        self._result_may_change = _is_open(result) or _has_hook(msgspec.inspect.type_info(result), set())
        self._arrivals = {
            name: Arrival(machine, (msgspec.inspect.type_info(kind),))
            for name, kind in (self._types | {"return": result}).items()
        }
        self.hashes: Final = {name: _hash([is_write, sorted(self._required)])} | {
            f"{name}.{each}": _hash_of(kind) for each, kind in self._types.items()
        }
        """For the method, each `method.argument`, and each `method.argument:field` that has a default."""
        for word, kind in self._types.items():
            self.hashes.update(_optional_fields(msgspec.inspect.type_info(kind), f"{name}.{word}:", ()))
        self._shapes: dict[tuple[str, ...], tuple[bytes, Decode]] = {}

    def pack(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> list[bytes]:
        """Return the command for a call. Raises TypeError, so that no wrong argument enters the log."""
        values = dict(zip(self._positional, args, strict=False), **kwargs)
        if len(values) != len(args) + len(kwargs):
            raise TypeError(f"{self.name} got too many arguments, or one twice. Leave out the context")
        signature, decode = self._shapes.get(tuple(values)) or self.shape(tuple(values))
        try:
            payload = _encode(values)
            decoded = decode(payload)
            for name, value in values.items():
                if type(value) not in SCALARS:
                    self._arrivals[name].check(value, decoded[name])
        except (TypeError, OverflowError, UnicodeError, RecursionError, msgspec.MsgspecError) as error:
            raise TypeError(f"an argument of {self.name} does not fit its annotation: {error}") from None
        return [*self._words, payload, signature]

    def shape(self, names: tuple[str, ...]) -> tuple[bytes, Decode]:
        """Return the signature and the decoder for a call with these arguments. Raises TypeError."""
        if unknown := [name for name in names if name not in self._types]:
            raise TypeError(f"{self.name} has no argument {unknown[0]}")
        if missing := sorted(self._required.difference(names)):
            raise TypeError(f"{self.name} needs the argument {missing[0]}")
        if len(self._shapes) >= SHAPES_MAX:
            self._shapes.clear()
        words = [self.hashes[self.name], *[f"{each}={self.hashes[f'{self.name}.{each}']}" for each in names]]
        arguments = TypedDict("arguments", {name: self._types[name] for name in names})  # type: ignore[misc]
        shape: Any = " ".join(words).encode(), msgspec.msgpack.Decoder(arguments).decode
        return self._shapes.setdefault(names, shape)

    def reply(self, result: object) -> bytes:
        """Return the reply for a result."""
        encoded = _encode(result)
        if self._result_may_change and plain_parts(result) is None:
            got = result
            with suppress(Exception):  # The caller reports it. Other members may not run this code.
                got = self._decode_result(encoded)
            try:
                self._arrivals["return"].check(result, got)
            except (TypeError, RecursionError) as change:
                with suppress(TypeError, RecursionError):
                    return AS_TREE + Form(self._machine, "result").encode_in(Scope(), result)
                return AS_TREE + _encode(str(change))
        return RETURNED + encoded

    def outcome(self, reply: bytes) -> Any:
        """Return the result in a reply, or raise its refusal."""
        if reply[:1] == REFUSED:
            raise rebuilt(reply[1:], self._machine)
        try:
            return self._result_in(reply)
        except (msgspec.DecodeError, TypeError) as error:
            text = f"{self.name} was executed, but its result does not fit its annotation: {error}"
            raise (ReplyLost if self.is_write else CommandError)(text) from None

    def digest(self, result: object, reply: bytes) -> bytes:
        """Return what is equal on all nodes that have this `result_hash`, and have computed the same."""
        if self._has_open_result:  # A record in it may have gained a field, and a list may be a set.
            return digest_of(result, self._machine)
        try:  # As the caller sees it. The defaults of its fields may differ between the nodes.
            return digest_of(self._result_in(reply), self._machine, has_defaults=True)
        except msgspec.DecodeError, TypeError:
            return RETURNED

    def _result_in(self, reply: bytes) -> Any:
        if reply[:1] == RETURNED:
            return self._decode_result(reply[1:])
        if isinstance(tree := msgspec.msgpack.decode(reply[1:]), str):
            raise TypeError(tree)
        return Form(self._machine, "result").finish(Scope(imports=False), tree)

    def _resolved(self, what: str, annotation: object) -> Any:
        classes = {name: each for name, each in vars(self._machine).items() if isinstance(each, type)}
        holder = SimpleNamespace(__annotations__={"": annotation})
        try:
            names = inspect.unwrap(self.function).__globals__
            kind = typing.get_type_hints(holder, names, classes, include_extras=True)[""]
            msgspec.msgpack.Decoder(kind)
            _hash_of(kind)
        except Exception as error:  # An annotation is any expression.
            raise TypeError(f"the type of {what} of {self.name} cannot be used: {error}") from None
        return kind


class Methods:
    """The methods of a class of state machines that `call` takes."""

    def __init__(self, machine: type) -> None:
        """Raises TypeError if a typed method has an annotation that msgspec does not support."""
        self._machine = machine
        self.by_name: Final[dict[str, Method]] = {}
        for name, declared in marked(machine, DECLARED).items():
            with suppress(TypeError):  # Then it is for Redis clients only.
                is_write = declared.spec.kind is Kind.WRITE
                self.by_name[name] = Method(machine, name, is_write=is_write, is_typed=False)
        for name, kind in marked(machine, KIND).items():
            self.by_name[name] = Method(machine, name, is_write=kind == WRITE, is_typed=True)

    def __reduce__(self) -> tuple[type, tuple[type]]:
        return Methods, (self._machine,)  # For a client that is passed to another process.

    def find(self, function: Callable[..., Any]) -> Method:
        """Return the method with the name of a function. Raises TypeError."""
        name = getattr(function, "__name__", "")
        if name not in self.by_name:
            raise TypeError(
                f"{name or function!r} is no method of {self._machine.__name__} that has @respraft.write or "
                f"@respraft.read. Pass it as in call({self._machine.__name__}.method, ...)"
            )
        return self.by_name[name]


def hashes_in(name: str, signature: str) -> dict[str, str]:
    """Return the part of the caller's `Method.hashes` that a signature has."""
    first, *words = signature.split(" ")
    return {name: first} | {f"{name}.{each.partition('=')[0]}": each.partition("=")[2] for each in words}


def _hash(description: object) -> str:
    return blake2b(repr(description).encode(), digest_size=4).hexdigest()


def _hash_of(kind: Any) -> str:
    """Return `core` or `core.whole`. The first hash leaves out the fields that have a default."""
    info = msgspec.inspect.type_info(kind)
    return ".".join(dict.fromkeys([_hash(_described(info, (), each)) for each in (False, True)]))


def has_same_core(first: str, second: str) -> bool:
    """Tell whether two hashes are of types that differ only in fields with a default."""
    return first.partition(".")[0] == second.partition(".")[0]


def _is_open(kind: Any) -> bool:
    description = repr(_described(msgspec.inspect.type_info(kind), (), True))
    return "AnyType" in description or "CustomType" in description


def _has_hook(part: Any, seen: set[int]) -> bool:
    """Tell whether decoding a type runs code of the program."""
    if isinstance(part, msgspec.inspect.Type | msgspec.inspect.Field) and id(part) not in seen:
        seen.add(id(part))
        own = any(hasattr(getattr(part, "cls", None), each) for each in _HOOKS)
        return own or _has_hook(msgspec.structs.astuple(part), seen)
    return isinstance(part, tuple) and any(_has_hook(each, seen) for each in part)


def _has_collection(kind: Any, seen: set[type]) -> bool:
    """Tell whether a type has a `Collection`, which takes a set, but is decoded as a list."""
    origin, parts = typing.get_origin(kind) or kind, list(typing.get_args(kind))
    if isinstance(origin, typing.TypeAliasType):  # msgspec refuses a recursive one.
        parts.append(origin.__value__)
    elif isinstance(origin, type) and origin not in seen:
        seen.add(origin)
        with suppress(Exception):  # An annotation is any expression.
            parts += typing.get_type_hints(origin).values()
    return origin is Collection or any(_has_collection(each, seen) for each in parts)


def _optional_fields(part: Any, path: str, outer: tuple[object, ...]) -> Iterator[tuple[str, str]]:
    """Yield the path and the core of the type of each field that has a default."""
    if isinstance(part, tuple):
        for each in part:
            yield from _optional_fields(each, path, outer)
    elif isinstance(part, msgspec.inspect.Field):
        if not part.required:
            yield path + part.encode_name, _hash(_described(part.type, (), False))
        yield from _optional_fields(part.type, f"{path}{part.encode_name}.", outer)
    elif isinstance(part, msgspec.inspect.Type) and (own := getattr(part, "cls", None)) not in outer:
        inner = outer if own is None else (*outer, own)
        yield from _optional_fields(msgspec.structs.astuple(part), path, inner)


def _described(part: Any, outer: tuple[object, ...], is_whole: bool) -> Any:
    """Describe what decides how a type is encoded. The names of classes and modules do not."""
    if isinstance(part, msgspec.inspect.CustomType) and part.cls is not object:
        raise TypeError(f"msgspec cannot encode a {part.cls.__name__}. Use a dataclass or a msgspec.Struct")
    if isinstance(part, msgspec.inspect.Metadata):
        return _described(part.type, outer, is_whole)
    if isinstance(part, msgspec.inspect.EnumType):
        return _in_order(each.value for each in part.cls)
    if isinstance(part, msgspec.inspect.UnionType):
        return _in_order(_described(each, outer, is_whole) for each in part.types)
    if isinstance(part, tuple):
        return [
            _described(each, outer, is_whole) for each in part if is_whole or getattr(each, "required", True)
        ]
    if not isinstance(part, msgspec.Struct):
        return part
    fields = msgspec.structs.asdict(part)
    if (own := fields.pop("cls", None)) is not None:
        if own in outer:
            return outer.index(own)
        outer = (*outer, own)
    # Unset options are left out, because a later msgspec may have more.
    used = [name for name, each in fields.items() if each is not None and each is not False]
    return type(part).__name__, {
        name: _described(fields[name], outer, is_whole)
        for name in sorted(used)
        if name not in _NO_PART_OF_A_TYPE
    }


def _in_order(parts: Iterable[object]) -> list[str]:
    return sorted(map(repr, parts))


def checked_size(command: list[bytes]) -> int:
    """Return the size of a command without its name. Raise ValueError if it is too large."""
    size = sum(map(len, command[1:]))
    if size > COMMAND_BYTES_MAX:
        raise ValueError(f"the command has {size} bytes, but at most {COMMAND_BYTES_MAX} are allowed")
    return size
