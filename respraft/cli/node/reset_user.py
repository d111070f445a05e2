"""`respraft reset-user`: asks a node, through its data directory, to make a user an administrator."""

import os
import secrets
import tempfile
import time
from pathlib import Path
from typing import Final

from respraft.cli.output import say, warn
from respraft.config import Config, ConfigError
from respraft.config.secrets import read_secret
from respraft.daemon.user_reset import LOOK_S, RESET_NOTE, Reset
from respraft.engine.acl.rules import has_spaces, hash_of
from respraft.engine.acl.users import DEFAULT
from respraft.exit_codes import EXIT_FAILED, EXIT_OK
from respraft.presence import exists, is_dir
from respraft.storage.directory import DataDirectory, sync_directory
from respraft.storage.files import File
from respraft.storage.interface import DirectoryInUse

WAIT_S: Final = 30.0


def reset_user(config: Config, name: str, password_file: Path | None) -> int:
    """Write the request, and wait for a node that runs. Return the exit code. Raises ConfigError, OSError."""
    user, path = os.fsencode(name), config.node.data_dir / File.USER_RESET
    if not user or has_spaces(user):
        raise ConfigError("the name of a user cannot be empty, or have spaces. Nothing was changed")
    if not is_dir(path.parent / File.LOG):
        raise ConfigError(
            f"{path.parent} has no Raft log. Check node.data_dir and --group. Nothing was changed"
        )
    if exists(path):
        raise ConfigError(f"an earlier reset waits in {path}. Let the node carry it out, or delete that file")
    if password_file is not None:
        password = read_secret("--password-file", password_file)
    else:
        password = "" if user == DEFAULT else secrets.token_hex(32)
    path.with_name(File.PROVISIONAL_USER).unlink(missing_ok=True)
    _write(path, Reset(user, hash_of(password.encode()) if password else ""))
    if not password:
        say("The user default gets all permissions, and the password of the configuration, if that has one.")
        if not config.client.requirepass:
            warn(
                "this configuration has no client.requirepass. A node that has none lets clients do "
                "everything without a password. To set one, repeat this command with --password-file"
            )
    else:
        told = f"that is in {password_file}." if password_file else password
        say(f"The user {name} gets all permissions, and the password {told}")
    try:
        DataDirectory(path.parent).close()
    except DirectoryInUse:
        return _wait(path)
    say("Next: start this node. It resets the user on all nodes as soon as it has a leader.")
    return EXIT_OK


def _write(path: Path, reset: Reset) -> None:
    """Write a file that the node can read, also if root runs this."""
    with tempfile.NamedTemporaryFile(dir=path.parent, prefix=path.name, delete=False) as file:
        if os.geteuid() == 0:
            owner = (path.parent / File.LOG).stat()
            os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
        file.write(RESET_NOTE.encode(reset))
        file.flush()
        os.fsync(file.fileno())
    Path(file.name).rename(path)
    sync_directory(path.parent)


def _wait(path: Path) -> int:
    end_s = time.monotonic() + WAIT_S
    while exists(path):
        if exists(path.with_name(File.PROVISIONAL_USER)):
            say(
                "The user is reset only on this node, until its group works with group 1 again.\n"
                "Next: if the groups need `respraft shard repair`, run this command for one node of each "
                "group, with the same --password-file. Then name these nodes in the repair."
            )
            return EXIT_OK
        if time.monotonic() > end_s:
            warn(
                "the node has not reset the user yet. It needs a leader; see its log. It keeps trying "
                f"until you delete {path}"
            )
            return EXIT_FAILED
        time.sleep(LOOK_S / 5)
    say("The user is reset in the whole cluster.")
    return EXIT_OK
