package drivers;

import java.util.List;
import java.util.concurrent.locks.Lock;
import java.util.function.Consumer;
import org.redisson.Redisson;
import org.redisson.api.RLocalCachedMap;
import org.redisson.api.RScript;
import org.redisson.api.RedissonClient;
import org.redisson.api.options.LocalCachedMapOptions;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

/** Redisson, with RLock and RLocalCachedMap. It has a fourth mode, `replicated`. */
final class RedissonDriver implements Driver, Driver.Locking, Driver.Caching {
    private static final String PUSH = "return redis.call('RPUSH', KEYS[1], ARGV[1])";

    private final RedissonClient client;
    private final RLocalCachedMap<String, String> map;

    RedissonDriver(Target target) {
        client = connect(target);
        map = client.getLocalCachedMap(LocalCachedMapOptions.name(target.key("map")));
    }

    static RedissonClient connect(Target target) {
        var config = new Config();
        String[] urls = target.urls();
        switch (target.mode()) {
            case "node" -> config.useSingleServer().setAddress(urls[0]);
            case "sentinel" -> config.useSentinelServers().setMasterName(Target.MASTER).addSentinelAddress(urls);
            case "cluster" -> config.useClusterServers().addNodeAddress(urls);
            case "replicated" -> config.useReplicatedServers().addNodeAddress(urls);
            default -> throw target.unknownMode();
        }
        return Redisson.create(config);
    }

    /** Redisson never resends RPUSH. But it resends scripts, which most of its objects use. So try both. */
    @Override
    public void push(String key, String element) {
        if (element.hashCode() % 2 == 0) {
            client.getList(key, StringCodec.INSTANCE).add(element);
        } else {
            client.getScript(StringCodec.INSTANCE)
                    .eval(RScript.Mode.READ_WRITE, PUSH, RScript.ReturnType.LONG, List.of(key), element);
        }
    }

    @Override
    public void publish(String channel, String message) {
        client.getTopic(channel).publish(message);
    }

    @Override
    public void subscribe(String channel, Consumer<String> listener) {
        client.getTopic(channel).addListener(String.class, (name, message) -> listener.accept(message));
    }

    @Override
    public Lock lock(String key) {
        return client.getLock(key);
    }

    @Override
    public void store(String key, String value) {
        map.put(key, value);
    }

    @Override
    public String readCached(String key) {
        return map.get(key);
    }
}
