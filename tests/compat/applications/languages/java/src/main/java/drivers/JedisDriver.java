package drivers;

import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.builders.AbstractClientBuilder;
import redis.clients.jedis.csc.CacheConfig;

/** Jedis, with its client-side cache. */
final class JedisDriver implements Driver, Driver.Caching {
    private final UnifiedJedis plain;
    private final UnifiedJedis caching;

    JedisDriver(Target target) {
        plain = builder(target).build();
        caching = builder(target).cacheConfig(CacheConfig.builder().build()).build();
    }

    private static AbstractClientBuilder<?, ? extends UnifiedJedis> builder(Target target) {
        var nodes = target.addresses().stream().map(HostAndPort::from).collect(Collectors.toSet());
        return switch (target.mode()) {
            case "node" -> RedisClient.builder().hostAndPort(nodes.iterator().next());
            case "sentinel" -> RedisSentinelClient.builder().masterName(Target.MASTER).sentinels(nodes);
            case "cluster" -> RedisClusterClient.builder().nodes(nodes);
            default -> throw target.unknownMode();
        };
    }

    @Override
    public void push(String key, String element) {
        plain.rpush(key, element);
    }

    @Override
    public void publish(String channel, String message) {
        plain.publish(channel, message);
    }

    @Override
    public void subscribe(String channel, Consumer<String> listener) {
        var confirmed = new CompletableFuture<Void>();
        var subscriber = new JedisPubSub() {
            @Override
            public void onSubscribe(String name, int count) {
                confirmed.complete(null);
            }

            @Override
            public void onMessage(String name, String message) {
                listener.accept(message);
            }
        };
        new Thread(() -> plain.subscribe(subscriber, channel)).start();
        confirmed.join();
    }

    @Override
    public void store(String key, String value) {
        plain.set(key, value);
    }

    @Override
    public String readCached(String key) {
        String value = caching.get(key);
        if (caching.getCache().getStats().getLoadCount() == 0) {
            throw new AssertionError("the client-side cache is not in use");
        }
        return value;
    }
}
