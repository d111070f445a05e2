"""Arguments: the driver and a port. See `test_rolling_restart.py`."""

import itertools
import os
import sys
import time

import glide_sync as glide
import redis

name, port = sys.argv[1], int(sys.argv[2])
if name == "redis-py":
    client = redis.RedisCluster("127.0.0.1", port)
else:
    seeds = [glide.NodeAddress("127.0.0.1", port)]
    configuration = glide.GlideClusterClientConfiguration(seeds, request_timeout=10_000)
    client = glide.GlideClusterClient.create(configuration)
for number in itertools.cycle(range(16)):
    try:
        client.incr(f"{name}:{number}")
        os.write(1, b"ok\n")
    except (redis.RedisError, redis.exceptions.RedisClusterException, glide.GlideError) as error:
        os.write(1, f"error {error!r}\n".encode())
    time.sleep(0.02)
