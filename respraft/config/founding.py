"""Tells the operator of a node with `Config.awaits_init` what to do."""

from pathlib import Path

from respraft.config.schema import REQUIRED, Config
from respraft.shell import shell_words


def advice(config: Config) -> str:
    """Return why the node waits on an empty disk, and what ends that."""
    cause = "a cluster secret" if config.cluster.secret else "an open peer port"
    if config.redis.users is None:
        how = f"send RAFT.CLUSTER INIT once, or run `{shell_words(*_init_command(config))}`"
    else:  # Its client port opens only when a cluster has stored them.
        how = "start it once with `--cluster-init yes`"
    return (
        f"this node has {cause} and no data, so it may be a member that has lost its disk. If so, mount its "
        f"volume or start the other members. To found a new, empty cluster, {how}"
    )


def _init_command(config: Config) -> list[str]:
    """Return the command for the host of the node."""
    client, tls, address = config.client, config.tls, config.announced[1]
    words = ["respraft", "member", "init", *([address] if address else [])]
    files = {"-s": "" if address else client.unixsocket, "--password-file": client.requirepass_file}
    if address and client.tls == REQUIRED:
        words.append("--tls")
        files["--cacert"] = tls.ca_file
        if tls.verify_clients:
            files |= {"--cert": tls.certificate_file, "--key": tls.key_file or tls.certificate_file}
    for option, name in files.items():
        words += [option, str(Path(name).absolute())] if name else []
    return words
