"""Words for the commands that messages advise, in a form that can be pasted into a shell."""

import os
import re
import shlex
from pathlib import PurePath


def shell_words(*words: object) -> str:
    """Return arguments with the quotes that they need. The result is printable, and has no backtick.

    So it passes the log unchanged, and its message can put backticks around the command.
    """
    return " ".join(map(_word, words))


def _word(word: object) -> str:
    text = str(word)
    if isinstance(word, PurePath) and re.match(r"[-~]|\w+:/", text):  # No option, home directory or URL.
        text = f"./{text}"
    if text.isprintable() and "`" not in text:
        return shlex.quote(text)
    escaped = "".join(
        chr(byte) if bytes([byte]).isalnum() or byte in b"/._ " else f"\\{byte:03o}"
        for byte in os.fsencode(text)
    )
    return f"\"$(printf '{escaped}')\""
