"""Valkey GLIDE in Cluster mode. It looks up the leader again when its node has died."""

import sys

from glide_sync import GlideClusterClient, GlideClusterClientConfiguration, GlideError, NodeAddress

nodes = [node.split(":") for node in sys.argv[1:]]
addresses = [NodeAddress(host, int(port)) for host, port in nodes]
client = GlideClusterClient.create(GlideClusterClientConfiguration(addresses, request_timeout=5000))
while True:
    try:
        print(client.incr("count"), flush=True)
    except GlideError as error:
        print(error, file=sys.stderr)
