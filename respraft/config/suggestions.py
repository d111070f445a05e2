"""What to say about a key, a flag or a variable that does not exist."""

import difflib
import re
from collections.abc import Iterable, Sequence
from typing import Final

from respraft.config.foreign import COUNTERPARTS, remark_on
from respraft.config.keys import BIND, KEYS, PORT, SHORT_FLAGS, VARIABLE_PREFIX, Key
from respraft.config.schema import SECTIONS

_SIMILAR: Final = 0.8
"""The share of letters that a misspelt name has in common with the right one."""

_ADDRESS_PARTS: Final = ("port", "bind", "host", "address")


def unknown_key(section: str, name: str) -> str:
    """Return the error for a name in a section of the file. The section is "" above the first one."""
    said = f"{section}.{name}".removeprefix(".") + " is not known"
    homes = [f"[{each}]" for each in SECTIONS if f"{each}.{name}" in KEYS]
    if homes:
        return f"{said}; {name} belongs under {' or '.join(homes)}"
    if remark := remark_on(_plain(name)):
        return f"{said}; {remark}"
    if not section:
        for similar in difflib.get_close_matches(name.lower(), SECTIONS, n=1, cutoff=_SIMILAR):
            return f"{said}; did you mean {similar}?"
    if (key := _meant(name, section)) is not None:
        form = ' It is "host:port"' if key.field.name == "listen" else ""
        return f"{said}; did you mean {key}?{form}"
    possible = [each for each, key in KEYS.items() if key.section == section] or list(SECTIONS)
    return f"{said}; possible are {', '.join(possible)}"


def unknown_flag(flag: str, others: Sequence[str], of_redis: Iterable[str] = ()) -> str:
    """Return the error for a flag. `others` are the flags of the command that stand for no key."""
    said, name = f"{flag} is not known", _plain(flag)
    if remark := remark_on(name):
        return f"{said}; {remark}"
    if name not in COUNTERPARTS:
        for similar in difflib.get_close_matches(f"--{name}", others, n=1, cutoff=_SIMILAR):
            return f"{said}; did you mean {similar}?"
    key = KEYS["client.listen"] if name in ("p", "h") else _meant(name, "")
    if key is None or (name not in COUNTERPARTS and name.split("-")[0] not in SECTIONS):
        for similar in difflib.get_close_matches(name, of_redis, n=1, cutoff=_SIMILAR):
            return f"{said}; did you mean --{similar}?"
    if key is None:
        return f"{said}; `respraft server --help` lists the flags"
    flags = [*((PORT, BIND) if str(key) == "client.listen" else SHORT_FLAGS.get(str(key), ())[:1]), key.flag]
    return f"{said}; did you mean {' or '.join(flags)}?"


def unknown_variable(variable: str) -> str:
    """Return the warning for a variable that was probably meant as a setting; otherwise ""."""
    name = _plain(variable.upper().removeprefix(VARIABLE_PREFIX))
    said = f"the environment variable {variable} is ignored"
    if remark := remark_on(name):
        return f"{said}; {remark}"
    if (key := _meant(name, "")) is not None:
        return f"{said}; did you mean {key.variable}?"
    return f"{said}; `respraft server --help` lists the settings" if name.split("-")[0] in SECTIONS else ""


def _plain(name: str) -> str:
    """Return a name in the spelling of Redis, from that of a key, a flag or a variable."""
    return re.sub(r"[\s._-]+", "-", name.lower()).strip("-").removeprefix("etcd-")


def _meant(name: str, section: str) -> Key | None:
    """Return the key for a foreign or misspelt name. The section wins if several keys fit."""
    name = _plain(name)
    if name in _ADDRESS_PARTS and f"{section}.listen" in KEYS:
        return KEYS[f"{section}.listen"]
    names = {key.field.name.replace("_", "-"): key for key in reversed(KEYS.values())}
    names |= {foreign: KEYS[key] for foreign, key in COUNTERPARTS.items() if key in KEYS}
    names |= {
        f"{KEYS[key].section}-{foreign}": KEYS[key] for foreign, key in COUNTERPARTS.items() if key in KEYS
    }
    names |= {_plain(key.flag): key for key in KEYS.values()}
    own = {_plain(key.field.name): key for key in KEYS.values() if key.section == section}
    names |= own
    if name in names:
        return names[name]
    for choices in (own, names):
        longer = [each for each in choices if each.startswith(f"{name}-")]  # The unit is missing.
        similar = difflib.get_close_matches(name, choices, n=1, cutoff=_SIMILAR)
        for found in longer if len(longer) == 1 else similar:
            return choices[found]
    return None
