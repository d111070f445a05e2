"""Data of modules, and arrays. respraft stores only JSON. Each other value is skipped, and named."""

from string import ascii_lowercase, ascii_uppercase, digits
from typing import Final

from respraft.rdb import cbor
from respraft.rdb.primitives import BadValue, ForeignValue, Reader, encode_length, encode_string

_LETTERS: Final = ascii_uppercase + ascii_lowercase + digits + "-_"
"""The id of a module's type has a name of such letters, 6 bits each, and then a version."""

_TYPE_NAMES: Final = {"vectorset": "vector set"}
_MEANINGS: Final = {
    "ft_index0": " (search indexes: FT._LIST names them, and FT.DROPINDEX keeps their documents)",
    "scdtype00": " (dictionaries of FT.DICTADD)",
}

_END, _SIGNED, _UNSIGNED, _FLOAT, _DOUBLE, _STRING = range(6)
"""Each part of a module's data begins with one of these."""

_JSON: Final = sum([_LETTERS.index(letter) << 6 * place for place, letter in enumerate("ReJSON-RL"[::-1])])
_JSON_TEXT: Final = 3
"""The version in which a value is one string. All releases since RedisJSON 2.0 load it."""
_JSON_CBOR: Final = 4
"""Of Redis 8.8. It is one string, too."""

_ARRAY_STRINGS: Final = (0, 3)
_ARRAY_NUMBERS: Final = (1, 2)


def module_type(reader: Reader) -> str:
    """Read the id of a module's type, and return what to call its values."""
    return _value_name(reader.length())


def _value_name(type_id: int) -> str:
    name = _name(type_id >> 10, 9)
    return _TYPE_NAMES.get(name, f"value of the module type {name}")


def encode_json(text: bytes) -> bytes:
    """Return what follows the first byte of a JSON value."""
    parts = encode_length(_STRING) + encode_string(text) + encode_length(_END)
    return encode_length(_JSON << 10 | _JSON_TEXT) + parts


def is_json(type_id: bytes) -> bool:
    """Tell whether the nine bytes of the id of a module's type are those of JSON."""
    return type_id[:1] == b"\x81" and int.from_bytes(type_id[1:], "big") >> 10 == _JSON


def decode_json(reader: Reader, *, takes_cbor: bool = True) -> bytes:
    """Return the text of a JSON value. Raises ForeignValue behind any other value of a module."""
    type_id = reader.length()
    is_cbor = takes_cbor and type_id == _JSON << 10 | _JSON_CBOR
    if type_id != _JSON << 10 | _JSON_TEXT and not is_cbor:
        _skip_parts(reader)
        if type_id >> 10 == _JSON:
            raise ForeignValue(f"JSON value in encoding {type_id & 1023}. Copy it with JSON.GET and JSON.SET")
        raise ForeignValue(_value_name(type_id))
    text = reader.string() if reader.length() == _STRING else None
    if text is None or reader.length() != _END:
        raise BadValue("a JSON value is damaged")
    return cbor.text_of(text, reader.spend) if is_cbor else text


def skip_module_data(reader: Reader) -> str | None:
    """Skip data that belongs to no key, such as the definitions of search indexes. None: it is empty.

    A module without such data writes nothing, or zeros: RediSearch counts its indexes and dictionaries, and
    RedisGraph has a placeholder.
    """
    name = _name(reader.length() >> 10, 9)
    if reader.length() not in (_SIGNED, _UNSIGNED):
        raise BadValue("the data of a module is damaged")
    reader.length()  # Whether it is loaded before or after the keys.
    return f"data of the module type {name}{_MEANINGS.get(name, '')}" if _skip_parts(reader) else None


def skip_key_metadata(reader: Reader) -> str:
    """Skip what modules have attached to the next key."""
    names = set()
    for _ in range(reader.count()):
        names.add(_name(int.from_bytes(reader.take(4), "little") >> 8, 4))
        _skip_parts(reader)
    return f"key metadata of a module ({', '.join(sorted(names))})"


def skip_array(reader: Reader) -> str:
    """Skip an array: count | 0, or 1 and the next index to insert at | for each: index, type, element."""
    count = reader.length()
    if reader.length():
        reader.length()
    for _ in range(count):
        reader.length()
        kind = reader.length()
        if kind in _ARRAY_STRINGS:
            reader.skip_string()
        elif kind in _ARRAY_NUMBERS:
            reader.take(8)
        else:
            raise BadValue(f"an array has an element of the unknown type {kind}")
    return "array"


def _skip_parts(reader: Reader) -> bool:
    """Skip what a module has written. Tell whether it has anything but integers that are 0."""
    has_data = False
    while (kind := reader.length()) != _END:
        if kind in (_SIGNED, _UNSIGNED):
            has_data |= reader.length() != 0
            continue
        has_data = True
        if kind in (_FLOAT, _DOUBLE):
            reader.take(4 if kind == _FLOAT else 8)
        elif kind == _STRING:
            reader.skip_string()
        else:
            raise BadValue("the data of a module is damaged")
    return has_data


def _name(bits: int, letters: int) -> str:
    return "".join([_LETTERS[bits >> 6 * place & 63] for place in reversed(range(letters))])
