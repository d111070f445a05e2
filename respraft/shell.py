"""Words for the commands that messages advise, in a form that can be pasted into a shell."""

import os
import re
import shlex


def shell_words(*words: object) -> str:
    """Return arguments with the quotes that they need. The result is printable, and has no backtick.

    So it passes the log unchanged, and its message can put backticks around the command.
    """
    return " ".join(map(_word, words))


def _word(word: object) -> str:
    text = str(word)
    is_path = not isinstance(word, str | int)  # It may also be a `BackupPath`.
    if is_path and re.match(r"[-~]|\w+:/[^/]", text):  # It must not pass for an option, a home or a URL.
        text = f"./{text}"
    if text.isprintable() and "`" not in text:
        return shlex.quote(text)
    start = text.rstrip("\n")  # `$()` drops final line breaks. A shell's IFS ends with one.
    breaks = "${IFS#??}" * (len(text) - len(start))
    escaped = "".join(
        chr(byte) if bytes([byte]).isalnum() or byte in b"/._ " else f"\\{byte:03o}"
        for byte in os.fsencode(start)
    )
    return f"\"$(printf '{escaped}'){breaks}\""
