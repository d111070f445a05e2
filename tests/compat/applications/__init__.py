"""Real applications on three nodes, unchanged. The leader is killed while they work.

Each test module is one application. What its worker processes import is in a module beside it. `make
applications` runs these tests, and `make test-all` those in `conftest.ALWAYS`. docs/clients.md has the
results.

make installs only the Python packages, and the tests fetch those of Node.js, Java, Go and Rust. To skip no
test, you need root, `make tools`, Node.js 26, Go 1.27, Rust 1.100, and these packages of Debian 12:

    apt-get install haproxy libhiredis-dev ruby-redis ruby-sidekiq php-cli php-redis php-predis
    apt-get install php-illuminate-bus php-illuminate-queue php-illuminate-redis

With `RESPRAFT_REQUIRE_TOOLS=1`, a missing program is a failure.

Select a part with `make applications ARGS="..."`:

    -k celery                    one application
    -k drivers                   the examples in Python, PHP, Ruby and C
    -k nodejs                    those for Node.js; installs their packages
    -n 0 -k languages            Java, Go and Rust; needs JDK 25, Maven 3.10, Go 1.27 and Rust 1.100
    -k maintenance               rolling restarts and a lost quorum, without the proxy
    -k backlogs                  bulk operations of job queues
    -k test_sharded              failovers in a sharded cluster
    -k test_growing              a cluster that is upgraded, grows to three groups and drains one
    -n 0 -s -k rolling_restart   a rebalance and a rolling restart of a sharded cluster
    -n 0 -s -k thirty_faults     about 20 minutes; needs root, iptables, Sidekiq and Node.js
"""
