"""Read secrets from files that the configuration names, for example in `client.requirepass_file`."""

import logging
import stat
from pathlib import Path
from typing import Final

from respraft.config.file_watch import FileWatch
from respraft.config.schema import SECRET_CHARACTERS_MIN
from respraft.config.text import decode
from respraft.config.values import ConfigError

_SECRET_BYTES_MAX: Final = 4096
"""A longer file is not a secret. The key names the wrong file."""

_INVISIBLE: Final = "\ufeff\u200b\x1a"
"""A BOM, a space without width, and the end of a DOS file."""

_log: Final = logging.getLogger("respraft.node")

_CONTAINER_SECRETS: Final = Path("/run/secrets")
"""Docker and Kubernetes put the secrets of a container here. All users can read them, but a container has
only one user."""


class SecretFile:
    """The file with the cluster secret, which may change while the node runs."""

    def __init__(self, key: str, path: str, lines_max: int) -> None:
        """Note how the file is, if `path` is not empty. See `read_secrets`."""
        self._key = key
        self._path = Path(path)
        self._lines_max = lines_max
        self._watch = FileWatch(path, kept="The old secret stays in use")

    def changed(self, *, forced: bool = False) -> str | None:
        """Return the secret if the file has changed since the last call, or if `forced`, and can be used."""
        return self._watch.read(self._read, forced=forced)

    def _read(self) -> str:
        lines = read_secrets(self._key, self._path, self._lines_max)
        if min(map(len, lines)) < SECRET_CHARACTERS_MIN:
            raise ConfigError(
                f"{self._key}: a secret in {self._path} has fewer than {SECRET_CHARACTERS_MIN} characters"
            )
        _log.info("%s was read again: new connections use its secret", self._key)
        return "\n".join(lines)


def read_secret(key: str, path: Path) -> str:
    """Return the only secret in a file. See `read_secrets`."""
    return read_secrets(key, path, 1)[0]


def read_secrets(key: str, path: Path, lines_max: int) -> list[str]:
    """Return the secrets in a file, without a BOM and without blanks around them.

    Args:
        key: The configuration key that names the file, for errors.
        path: The file. A relative path starts at the directory in which the server is started.
        lines_max: How many lines it may have, besides blank ones. Each is a secret.

    Raises:
        ConfigError: The file contains no usable secret. The error never shows the content.
    """
    content = _content(key, path)
    try:
        lines = [clean for line in decode(content)[0].split("\n") if (clean := _clean(line))]
    except UnicodeDecodeError:
        raise ConfigError(f"{key}: {path} is not UTF-8 text; write letters and digits") from None
    if not lines:
        raise ConfigError(f"{key}: {path} is empty; write the secret into it as one line")
    if len(lines) > lines_max:
        most = "one line" if lines_max == 1 else f"{lines_max} lines at most"
        raise ConfigError(f"{key}: {path} has several lines; write only the secret into it, as {most}")
    return lines


def _clean(line: str) -> str:
    return line.strip().strip(_INVISIBLE).strip()


def _content(key: str, path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            content = file.read(_SECRET_BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError(
            f"{key}: {path} cannot be read: {error.strerror}. Create the file, for example with "
            f"`openssl rand -hex 32`, and allow the user of this server to read it"
        ) from error
    if len(content) > _SECRET_BYTES_MAX:
        raise ConfigError(
            f"{key}: {path} is longer than {_SECRET_BYTES_MAX} bytes; name a file that contains only the "
            f"secret"
        )
    return content


def others_can_read(path: Path) -> bool:
    """Return whether every user of this host can read a file. Secrets of a container do not count."""
    file = path.resolve()
    if file.is_relative_to(_CONTAINER_SECRETS):
        return False
    try:
        open_file = file.stat().st_mode & stat.S_IROTH
        return bool(open_file) and all(each.stat().st_mode & stat.S_IXOTH for each in file.parents)
    except OSError:
        return False
