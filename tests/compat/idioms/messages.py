"""Request and reply, feeds, and presence."""

import threading
from uuid import uuid4

from tests.compat.idioms.crowd import CLIENTS, PATIENCE_S, POLL_S, assert_same, flat


def caller_that_subscribes_and_then_looks_gets_its_result(crowd):
    """A worker stores and publishes a result: Celery, celery/backends/redis.py."""
    queue, results, calls = crowd.key("queue"), [], 5

    def serve(client, _):
        for _ in crowd.until(lambda: len(results) == calls * CLIENTS * 2 // 3, "all results"):
            if popped := client.brpop(queue, POLL_S):
                task = popped[1]
                client.pipeline().set(task, task).publish(task, task).execute()

    def call(client, _):
        for task in [crowd.key(uuid4().hex) for _ in range(calls)]:
            client.lpush(queue, task)
            with crowd.subscribe(client, task) as replies:
                results.append((client.get(task) or crowd.receive(replies)) == task.encode())

    crowd.together(serve, call, call)
    assert all(results)


def request_to_all_gets_as_many_replies_as_numsub_says(crowd):
    """NUMSUB tells how many replies to await: socket.io-redis-adapter, lib/util.ts."""
    requests, all_listen = crowd.key("requests"), threading.Barrier(CLIENTS, timeout=PATIENCE_S)

    def work(client, number):
        asked, replies = crowd.subscribe(client, requests), crowd.subscribe(client, crowd.key(number))
        all_listen.wait()
        ((_, servers),) = client.pubsub_numsub(requests)
        assert servers == client.publish(requests, crowd.key(number)) == CLIENTS
        for _ in range(CLIENTS):
            assert client.publish(crowd.receive(asked), number) == 1
        assert_same([int(crowd.receive(replies)) for _ in range(servers)], range(CLIENTS))

    crowd.each(work)


def subscribers_get_all_messages_in_one_order(crowd):
    """Every server of a chat publishes and listens: socket.io-redis-adapter, lib/util.ts."""
    room, all_listen = crowd.key("room"), threading.Barrier(CLIENTS, timeout=PATIENCE_S)
    lines = [[b"%d-%d" % (number, serial) for serial in range(5)] for number in range(CLIENTS)]

    def chat(client, number):
        subscription = crowd.subscribe(client, room)
        all_listen.wait()
        for line in lines[number]:
            client.publish(room, line)
        return [crowd.receive(subscription) for _ in flat(lines)]

    first, *others = crowd.each(chat)
    assert_same(first, flat(lines))
    assert all(heard == first for heard in others)


def backlog_and_subscription_have_each_item_once(crowd):
    """A read and SUBSCRIBE in one MULTI: redis-py's issue "atomically fetch data and subscribe?"."""
    feed, joins, joins_each = crowd.key("feed"), [], 6
    append = "redis.call('PUBLISH', KEYS[1], redis.call('RPUSH', KEYS[1], 'item'))"

    def write(client, _):
        for _ in crowd.until(lambda: len(joins) == joins_each * CLIENTS * 2 // 3, "all joins"):
            client.eval(append, 1, feed)

    def join(client, _):
        for _ in range(joins_each):
            with client.pubsub() as link:  # redis-py has no method for this.
                link.execute_command("MULTI")
                connection = link.connection
                connection.send_packed_command(
                    connection.pack_commands([("LLEN", feed), ("SUBSCRIBE", feed), ("EXEC",)])
                )
                (backlog, _), message = [connection.read_response(push_request=True) for _ in range(5)][3:]
                joins.append(int(message[2]) - backlog - 1)

    crowd.together(write, join, join)
    assert not any(joins), f"items that were missed (+) or seen twice (-) at each join: {joins}"


def every_session_that_ends_is_announced_once(crowd):
    """A key with a TTL stands for a user who is online: Redis's page on keyspace notifications."""
    setting, all_listen = "notify-keyspace-events", threading.Barrier(CLIENTS, timeout=PATIENCE_S)
    before = crowd.client.config_get(setting)[setting]
    users = [crowd.key(number).encode() for number in range(CLIENTS)]
    last = crowd.key("last").encode()

    def work(client, number):
        client.config_set(setting, f"{before}Ex")
        events, gone = (
            crowd.subscribe(client, f"__keyevent@{client.get_connection_kwargs()['db']}__:expired"),
            [],
        )
        all_listen.wait()
        client.set(users[number], "online", px=50)
        while last not in gone:
            key = crowd.receive(events)
            gone += [key] if key.startswith(crowd.prefix.encode()) else []
            if number == 0 and len(gone) == CLIENTS and key in users:
                assert not client.exists(*users)
                client.set(last, "online", px=1)
        assert_same(gone, [*users, last])

    try:
        crowd.each(work)
    finally:
        crowd.client.config_set(setting, before)


def _workers_of_which_some_are_gone(crowd, other_channels):
    """Put channels into the set `workers`. Return those that have a subscriber."""
    present = [crowd.key(f"wake:{number}") for number in range(2 * CLIENTS)]
    crowd.client.sadd(crowd.key("workers"), *range(3 * CLIENTS))
    crowd.subscribe(crowd.connect(1), *[crowd.key(f"other:{number}") for number in range(other_channels)])
    for number in range(5):
        crowd.subscribe(crowd.connect(number), *present[number::5])
    return present


def each_job_wakes_one_idle_worker(crowd):
    """A script tries workers until PUBLISH reaches one: goptics/redisq, notification.go."""
    present = _workers_of_which_some_are_gone(crowd, other_channels=300)
    wake = """
        while redis.call('EXISTS', KEYS[1]) == 1 do
            local channel = ARGV[1] .. redis.call('SPOP', KEYS[1])
            if redis.call('PUBLISH', channel, 'job') > 0 then return channel end
        end"""
    woken = crowd.repeat(2, lambda client, _: client.eval(wake, 1, crowd.key("workers"), crowd.key("wake:")))
    assert_same(woken, map(str.encode, present))


def script_forgets_only_the_workers_that_are_gone(crowd):
    """A worker is present while PUBSUB NUMSUB counts it: Nchan, redis-lua-scripts/delete.lua."""
    present = _workers_of_which_some_are_gone(crowd, other_channels=1)
    count = """
        for _, worker in ipairs(redis.call('SMEMBERS', KEYS[1])) do
            if redis.call('PUBSUB', 'NUMSUB', ARGV[1] .. worker)[2] == 0 then
                redis.call('SREM', KEYS[1], worker)
            end
        end
        return redis.call('SCARD', KEYS[1])"""
    counts = crowd.repeat(
        3, lambda client, _: client.eval(count, 1, crowd.key("workers"), crowd.key("wake:"))
    )
    assert set(counts) == {len(present)}


def script_gives_each_job_to_one_listener(crowd):
    """A script picks the receiver from what PUBSUB CHANNELS lists."""
    present = _workers_of_which_some_are_gone(crowd, other_channels=300)
    give = """
        local channels = redis.call('PUBSUB', 'CHANNELS', ARGV[1] .. '*')
        table.sort(channels)
        local channel = channels[redis.call('INCR', KEYS[1]) % #channels + 1]
        redis.call('PUBLISH', channel, 'job')
        return channel"""
    given = crowd.repeat(2, lambda client, _: client.eval(give, 1, crowd.key("jobs"), crowd.key("wake:")))
    assert_same(given, map(str.encode, present))


COUNTING = (
    script_gives_each_job_to_one_listener,
    script_forgets_only_the_workers_that_are_gone,
    request_to_all_gets_as_many_replies_as_numsub_says,
    each_job_wakes_one_idle_worker,
)
"""These rely on the number of subscribers, which is off while a proxy moves them to another node."""

IDIOMS = (
    *COUNTING,
    caller_that_subscribes_and_then_looks_gets_its_result,
    subscribers_get_all_messages_in_one_order,
    backlog_and_subscription_have_each_item_once,
    every_session_that_ends_is_announced_once,
)
