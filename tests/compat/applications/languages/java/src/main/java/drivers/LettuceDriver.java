package drivers;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Stream;

/** Lettuce. All threads share one connection. Only MasterReplica listens to Sentinel's events. */
final class LettuceDriver implements Driver {
    private final RedisClusterCommands<String, String> commands;
    private final Supplier<StatefulRedisPubSubConnection<String, String>> subscribers;

    LettuceDriver(Target target, boolean isMasterReplica) {
        if (target.mode().equals("cluster")) {
            var client = RedisClusterClient.create(Stream.of(target.urls()).map(RedisURI::create).toList());
            commands = client.connect().sync();
            subscribers = client::connectPubSub;
        } else {
            var uri = RedisURI.create(url(target));
            var client = RedisClient.create(uri);
            commands = (isMasterReplica ? MasterReplica.connect(client, StringCodec.UTF8, uri) : client.connect())
                    .sync();
            subscribers = client::connectPubSub;
        }
    }

    private static String url(Target target) {
        return switch (target.mode()) {
            case "node" -> target.urls()[0];
            case "sentinel" -> "redis-sentinel://" + String.join(",", target.addresses()) + "#" + Target.MASTER;
            default -> throw target.unknownMode();
        };
    }

    @Override
    public void push(String key, String element) {
        commands.rpush(key, element);
    }

    @Override
    public void publish(String channel, String message) {
        commands.publish(channel, message);
    }

    @Override
    public void subscribe(String channel, Consumer<String> listener) {
        var connection = subscribers.get();
        connection.addListener(new RedisPubSubAdapter<>() {
            @Override
            public void message(String name, String message) {
                listener.accept(message);
            }
        });
        connection.sync().subscribe(channel);
    }
}
