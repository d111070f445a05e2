"""Read secrets from files that the configuration names, for example in `client.requirepass_file`."""

import logging
import stat
from pathlib import Path
from typing import Final

from respraft.config.values import ConfigError

_SECRET_BYTES_MAX: Final = 4096
"""A longer file is not a secret. The key names the wrong file."""

_log: Final = logging.getLogger("respraft.node")

_CONTAINER_SECRETS: Final = Path("/run/secrets")
"""Docker and Kubernetes put the secrets of a container here. All users can read them, but a container has
only one user."""


class SecretFile:
    """A file with a secret that may change while the node runs."""

    def __init__(self, key: str, path: str, lines_max: int) -> None:
        """Note the modification time of the file, if `path` is not empty. See `read_secret`."""
        self._key = key
        self._path = Path(path) if path else None
        self._lines_max = lines_max
        self._changed_at = self._time()

    def changed(self) -> str | None:
        """Return the secret if the file has changed since the last call, and can be used."""
        changed_at = self._time()
        if self._path is None or changed_at == self._changed_at:
            return None
        self._changed_at = changed_at
        try:
            text = read_secret(self._key, self._path, self._lines_max)
        except ConfigError as error:
            _log.error("%s. The old secret stays in use", error)
            return None
        _log.info("%s has changed: new connections use the new secret", self._key)
        return text

    def _time(self) -> int:
        try:
            return self._path.stat().st_mtime_ns if self._path else 0
        except OSError:
            return -1


def read_secret(key: str, path: Path, lines_max: int = 1) -> str:
    """Return the lines of the file `path`, without the last line end.

    Args:
        key: The configuration key that names the file, for errors.
        path: The file. A relative path starts at the directory in which the server is started.
        lines_max: How many lines it may have. Each is a secret.

    Raises:
        ConfigError: The file contains no usable secret. The error never shows the content.
    """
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
    line = content.replace(b"\r\n", b"\n").removesuffix(b"\n")
    if not line:
        raise ConfigError(f"{key}: {path} is empty; write the secret into it as one line")
    if line.count(b"\n") >= lines_max:
        most = "one line" if lines_max == 1 else f"{lines_max} lines at most"
        raise ConfigError(f"{key}: {path} has several lines; write only the secret into it, as {most}")
    try:
        return line.decode("utf-8")
    except UnicodeDecodeError as error:
        raise ConfigError(f"{key}: {path} is not UTF-8 text; write letters and digits") from error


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
