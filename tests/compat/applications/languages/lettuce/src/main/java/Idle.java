import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;

/** Connects with MasterReplica to the sentinels in its arguments, sets the key `connected`, and rests. */
public final class Idle {
    public static void main(String[] args) throws InterruptedException {
        var uri = RedisURI.create("redis-sentinel://" + String.join(",", args) + "#mymaster");
        MasterReplica.connect(RedisClient.create(), StringCodec.UTF8, uri).sync().set("connected", "yes");
        Thread.currentThread().join();
    }
}
