"""Settings that are valid, but may protect less than their author expects."""

from typing import Final

from respraft.config import OFF, REQUIRED, Config

NO_BACKUPS: Final = "no_backups"
BACKUPS_STOPPED: Final = "backups_stopped"
KEEPS_ONE: Final = "keeps_one"
SHARED_CA: Final = "shared_ca"
PLAIN_PEERS: Final = "plain_peers"
LACKS_PASSWORD: Final = "lacks_password"


def risks_of(config: Config) -> tuple[str, ...]:
    """Return `NodeView.risks`, apart from `NO_BACKUPS`, `BACKUPS_STOPPED` and `LACKS_PASSWORD`."""
    needs_secret = config.cluster.secret and not config.cluster.secret_optional
    has_one_ca = config.tls.verify_clients and OFF not in (config.client.tls, config.peer.tls or OFF)
    wants_tls = config.client.tls == REQUIRED or config.redis.wants_peer_tls
    risks = {
        KEEPS_ONE: config.backup.archive and config.backup.keep == 1,
        PLAIN_PEERS: wants_tls and config.peer_tls != REQUIRED,
        SHARED_CA: has_one_ca and not needs_secret,
    }
    return tuple(name for name, found in risks.items() if found)
