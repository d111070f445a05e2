"""Released drivers for Java, Go and Rust, with their default settings, on a healthy cluster and under faults.

Programs in those languages only write down facts. `scenarios.py` runs them, `damage.py` judges their notes,
and `builds.py` builds them outside the source tree.

A program gets the arguments `LIBRARY MODE ADDRESS...`. An address is `host:port`. The mode is `node` (one
address, which may be the proxy's), `sentinel` (the master is `mymaster`) or `cluster`. Programs share a
cluster, so their keys and channels contain LIBRARY. The environment has:

    APPLICATION_WORKLOADS   the workloads to run side by side, separated by commas
    APPLICATION_PACE_MS     how long each loop sleeps after a step; may be 0
    APPLICATION_NOTES       the file to append notes to, each line with one unbuffered write
    APPLICATION_STOP        once this file exists, each loop ends after its step

When all loops have ended, the program notes `stopped`. It keeps listening until it is killed. It notes each
error as `error WORKLOAD TEXT` on one line, and goes on with the next number: only the driver may resend.

writes      Several threads each RPUSH `THREAD-N` to `LIBRARY:writes` as plain text, with a rising N.
            They note `wrote THREAD-N` after the acknowledgement.
messages    Once the subscription is confirmed, one thread publishes a rising N, and notes `published N`
            after the acknowledgement. The subscriber notes `heard N`.
locks       Two clients compete for one lock. Each notes `locked NAME` when it has the lock, holds it for one
            pace, and notes `unlocking NAME` before it releases it. A lock that is taken is no error.
caches      One client writes a rising N, and notes `stored N`. Another one reads through its cache, once a
            pace, until it gets N, and notes `cached N`. Only then comes the next write, and the cache's TTL
            is an hour or more, so nothing heals a stale entry.
sessions    One thread creates sessions that expire soon, and notes `created ID`. A listener notes
            `expired ID`.
"""
