package drivers;

import static drivers.Target.MASTER;

import io.lettuce.core.AclCategory;
import io.lettuce.core.RedisClient;
import io.lettuce.core.cluster.models.partitions.ClusterPartitionParser;
import io.lettuce.core.cluster.models.slots.ClusterSlotsParser;
import io.lettuce.core.models.command.CommandDetailParser;
import io.lettuce.core.models.role.RoleParser;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Callable;
import org.redisson.api.redisnode.RedisNode.InfoSection;
import org.redisson.api.redisnode.RedisNodes;
import org.redisson.client.codec.StringCodec;
import org.springframework.boot.data.redis.health.DataRedisHealthIndicator;
import org.springframework.boot.health.contributor.Status;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.core.types.RedisClientInfo;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.RedisProtocol;
import redis.clients.jedis.args.LatencyEvent;

/** Calls a library's typed parsers of administrative replies. Notes `parsed NAME` or `error NAME TEXT`. */
public final class AdminReplies {
    private static final String STREAM = "stream";
    private static final String GROUP = "group";

    public static void main(String[] args) {
        Notes.exitOnUncaughtErrors();
        var target = Target.of(args);
        switch (target.library()) {
            case "jedis-resp2" -> jedis(target, RedisProtocol.RESP2);
            case "jedis-resp3" -> jedis(target, RedisProtocol.RESP3);
            case "lettuce" -> lettuce(target);
            case "redisson" -> redisson(target);
            case "spring" -> spring(target);
            default -> throw new IllegalArgumentException("unknown library " + target.library());
        }
        System.exit(0);
    }

    private static void parse(String name, Callable<?> call) {
        try {
            Objects.requireNonNull(call.call(), "the result is null");
            Notes.note("parsed " + name);
        } catch (Exception error) {
            Notes.error(name, error);
        }
    }

    private static void jedis(Target target, RedisProtocol protocol) {
        var config = DefaultJedisClientConfig.builder().protocol(protocol).build();
        var jedis = new Jedis(HostAndPort.from(target.addresses().get(0)), config);
        switch (target.mode()) {
            case "node" -> {
                parse("slowlogGet", () -> jedis.slowlogGet(128).get(0).getClientIpPort());
                parse("clientList", jedis::clientList);
                parse("clientInfo", jedis::clientInfo);
                parse("clientTrackingInfo", jedis::clientTrackingInfo);
                parse("info", jedis::info);
                parse("role", jedis::role);
                parse("configGet", () -> jedis.configGet("*").get("maxmemory"));
                parse("command", () -> jedis.command().get("get"));
                parse("commandInfo", () -> jedis.commandInfo("get", "client").get("client"));
                parse("commandDocs", () -> jedis.commandDocs("set", "client").get("set").getSummary());
                parse("commandList", () -> jedis.commandList().get(0));
                parse("commandGetKeysAndFlags", () -> jedis.commandGetKeysAndFlags("set", "k", "v").get(0));
                parse("aclLog", () -> jedis.aclLog().get(0).getClientInfo().get("addr"));
                parse("aclGetUser", () -> jedis.aclGetUser("default").getCommands());
                parse("xinfoStream", () -> jedis.xinfoStream(STREAM).getFirstEntry());
                parse("xinfoStreamFull", () -> jedis.xinfoStreamFull(STREAM).getGroups().get(0));
                parse("xinfoGroups", () -> jedis.xinfoGroups(STREAM).get(0));
                parse("xinfoConsumers", () -> jedis.xinfoConsumers2(STREAM, GROUP).get(0));
                parse("memoryStats", () -> jedis.memoryStats().get("keys.count"));
                parse("memoryDoctor", jedis::memoryDoctor);
                parse("functionList", () -> jedis.functionListWithCode().get(0).getLibraryCode());
                parse("functionStats", () -> jedis.functionStats().getEngines().get("LUA"));
                parse("latencyLatest", jedis::latencyLatest);
                parse("latencyHistory", () -> jedis.latencyHistory(LatencyEvent.COMMAND));
                parse("latencyDoctor", jedis::latencyDoctor);
                parse("moduleList", jedis::moduleList);
            }
            case "sentinel" -> {
                parse("sentinelMyId", jedis::sentinelMyId);
                parse("sentinelMasters", () -> jedis.sentinelMasters().get(0).get("port"));
                parse("sentinelMaster", () -> jedis.sentinelMaster(MASTER).get("port"));
                parse("sentinelReplicas", () -> jedis.sentinelReplicas(MASTER).get(1).get("port"));
                parse("sentinelSentinels", () -> jedis.sentinelSentinels(MASTER).get(1).get("port"));
            }
            case "cluster" -> {
                parse("clusterSlots", () -> jedis.clusterSlots().get(0));
                parse("clusterShards", () -> jedis.clusterShards().get(0).getNodes().get(0).getPort());
                parse("clusterLinks", jedis::clusterLinks);
            }
            default -> throw target.unknownMode();
        }
    }

    private static void lettuce(Target target) {
        var client = RedisClient.create(target.urls()[0]);
        var redis = client.connect().sync();
        switch (target.mode()) {
            case "node" -> {
                parse("slowlogGet", () -> redis.slowlogGet().get(0));
                parse("clientTrackinginfo", redis::clientTrackinginfo);
                parse("role", () -> RoleParser.parse(redis.role()));
                parse("command", () -> CommandDetailParser.parse(redis.command()).get(0));
                parse("aclCat", redis::aclCat);
                parse("aclCatOfHash", () -> redis.aclCat(AclCategory.HASH));
                parse("aclLog", () -> redis.aclLog().get(0).get("reason"));
                parse("aclGetuser", () -> redis.aclGetuser("default").get(0));
                parse("xpending", () -> redis.xpending(STREAM, GROUP));
                parse("functionList", () -> redis.functionList().get(0).get("library_name"));
                parse("lastsave", redis::lastsave);
            }
            case "sentinel" -> {
                var sentinel = client.connectSentinel().sync();
                parse("getMasterAddrByName", () -> sentinel.getMasterAddrByName(MASTER));
                parse("masters", () -> sentinel.masters().get(0).get("port"));
                parse("replicas", () -> sentinel.replicas(MASTER).get(1).get("port"));
            }
            case "cluster" -> {
                parse("clusterSlots", () -> ClusterSlotsParser.parse(redis.clusterSlots()).get(0));
                parse("clusterNodes", () -> ClusterPartitionParser.parse(redis.clusterNodes()).getPartition(0));
                parse("clusterShards", () -> ClusterPartitionParser.parse(redis.clusterShards()).getPartition(0));
                parse("clusterLinks", redis::clusterLinks);
            }
            default -> throw target.unknownMode();
        }
    }

    private static void redisson(Target target) {
        var client = RedissonDriver.connect(target);
        switch (target.mode()) {
            case "node" -> {
                var node = client.getRedisNodes(RedisNodes.SINGLE).getInstance();
                var stream = client.getStream(STREAM, StringCodec.INSTANCE);
                parse("info", () -> node.info(InfoSection.ALL).get("redis_version"));
                parse("time", node::time);
                parse("getMemoryStatistics", () -> node.getMemoryStatistics().get("keys.count"));
                parse("getLastSaveTime", node::getLastSaveTime);
                parse("streamInfo", () -> stream.getInfo().getFirstEntry());
                parse("listGroups", () -> stream.listGroups().get(0));
                parse("listConsumers", () -> stream.listConsumers(GROUP).get(0));
                parse("functionList", () -> client.getFunction().list().get(0));
                parse("functionStats", () -> client.getFunction().stats());
            }
            case "sentinel" -> {
                var node = client.getRedisNodes(RedisNodes.SENTINEL_MASTER_SLAVE).getSentinels().iterator().next();
                parse("getMasters", () -> node.getMasters().get(0).get("port"));
                parse("getMaster", () -> node.getMaster(MASTER).get("port"));
            }
            case "cluster" -> {
                var node = client.getRedisNodes(RedisNodes.CLUSTER).getMasters().iterator().next();
                parse("clusterInfo", () -> node.clusterInfo().get("cluster_state"));
                parse("clusterSlots", node::clusterSlots);
            }
            default -> throw target.unknownMode();
        }
    }

    private static void spring(Target target) {
        RedisConfiguration route = switch (target.mode()) {
            case "node" -> LettuceConnectionFactory.createRedisConfiguration(target.urls()[0]);
            case "sentinel" -> new RedisSentinelConfiguration(MASTER, Set.copyOf(target.addresses()));
            case "cluster" -> new RedisClusterConfiguration(target.addresses());
            default -> throw target.unknownMode();
        };
        var factory = new LettuceConnectionFactory(route);
        factory.start();
        var redis = new StringRedisTemplate(factory);
        parse("health", () -> {
            var health = new DataRedisHealthIndicator(factory).health();
            if (!health.getStatus().equals(Status.UP)) {
                throw new IllegalStateException(health.toString());
            }
            return health;
        });
        parse("getClientList", () -> redis.getClientList().stream().map(AdminReplies::fields).toList().get(0));
        parse("info", () -> factory.getConnection().serverCommands().info());
        parse("streamInfo", () -> redis.opsForStream().info(STREAM).firstEntryId());
        parse("groups", () -> redis.opsForStream().groups(STREAM).get(0).pendingCount());
        parse("consumers", () -> redis.opsForStream().consumers(STREAM, GROUP).get(0).idleTime());
        if (target.mode().equals("sentinel")) {
            var sentinel = factory.getSentinelConnection();
            parse("masters", () -> sentinel.masters().iterator().next().getQuorum());
            parse("replicas", () -> sentinel.replicas(() -> MASTER).iterator().next().getPort());
        } else if (target.mode().equals("cluster")) {
            var cluster = factory.getClusterConnection().clusterCommands();
            parse("clusterGetNodes", () -> cluster.clusterGetNodes().iterator().next());
            parse("clusterGetMasterReplicaMap", cluster::clusterGetMasterReplicaMap);
        }
    }

    /** Spring parses a field only when it is asked for. List.of refuses one that is missing. */
    private static List<Object> fields(RedisClientInfo client) {
        return List.of(
                client.getAddressPort(), client.getAge(), client.getIdle(), client.getFlags(),
                client.getDatabaseId(), client.getMultiCommandContext(), client.getBufferLength(),
                client.getOutputBufferMemoryUsage(), client.getLastCommand());
    }
}
