package drivers;

import java.time.Duration;
import java.util.concurrent.locks.Lock;
import java.util.function.Consumer;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.data.redis.cache.RedisCacheManager;
import org.springframework.data.redis.cache.RedisCacheWriter;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.listener.ChannelTopic;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;
import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.events.SessionExpiredEvent;

/** Spring Boot on Lettuce: indexed sessions, a cache and RedisLockRegistry. */
final class SpringDriver implements Driver, Driver.Locking, Driver.Caching, Driver.Sessions {
    private final ConfigurableApplicationContext context;
    private final RedisConnectionFactory connections;
    private final StringRedisTemplate redis;

    @EnableAutoConfiguration
    @EnableCaching
    @Import(Values.class)
    static class Application {
        /** As docs/clients.md asks. Otherwise a put that nobody awaits can land behind the next eviction. */
        @Bean
        RedisCacheManager cacheManager(RedisConnectionFactory redis) {
            return RedisCacheManager.builder(RedisCacheWriter.create(redis, each -> each.immediateWrites())).build();
        }
    }

    static class Values {
        private final StringRedisTemplate redis;

        Values(StringRedisTemplate redis) {
            this.redis = redis;
        }

        @CacheEvict(cacheNames = "values", key = "#key")
        public void set(String key, String value) {
            redis.opsForValue().set(key, value);
        }

        @Cacheable("values")
        public String get(String key) {
            return redis.opsForValue().get(key);
        }
    }

    SpringDriver(Target target) {
        context = new SpringApplicationBuilder(Application.class)
                .properties(route(target))
                .properties("spring.session.data.redis.repository-type=indexed")
                .properties("server.port=-1", "spring.main.banner-mode=off")
                .run();
        connections = context.getBean(RedisConnectionFactory.class);
        redis = context.getBean(StringRedisTemplate.class);
    }

    private static String[] route(Target target) {
        String nodes = String.join(",", target.addresses());
        return switch (target.mode()) {
            case "node" -> new String[] {"spring.data.redis.url=" + target.urls()[0]};
            case "sentinel" -> new String[] {
                "spring.data.redis.sentinel.master=" + Target.MASTER, "spring.data.redis.sentinel.nodes=" + nodes
            };
            case "cluster" -> new String[] {"spring.data.redis.cluster.nodes=" + nodes};
            default -> throw target.unknownMode();
        };
    }

    @Override
    public void push(String key, String element) {
        redis.opsForList().rightPush(key, element);
    }

    @Override
    public void publish(String channel, String message) {
        redis.convertAndSend(channel, message);
    }

    @Override
    public void subscribe(String channel, Consumer<String> listener) {
        var container = new RedisMessageListenerContainer();
        container.setConnectionFactory(connections);
        container.afterPropertiesSet();
        container.addMessageListener(
                (message, pattern) -> listener.accept(new String(message.getBody())), ChannelTopic.of(channel));
        container.start();
    }

    @Override
    public Lock lock(String key) {
        return new RedisLockRegistry(connections, "registry").obtain(key);
    }

    @Override
    public void store(String key, String value) {
        context.getBean(Values.class).set(key, value);
    }

    @Override
    public String readCached(String key) {
        return context.getBean(Values.class).get(key);
    }

    @Override
    public String createSession() {
        var sessions = context.getBean(RedisIndexedSessionRepository.class);
        var session = sessions.createSession();
        session.setMaxInactiveInterval(Duration.ofSeconds(1));
        sessions.save(session);
        return session.getId();
    }

    @Override
    public void onExpiry(Consumer<String> listener) {
        context.addApplicationListener(event -> {
            if (event instanceof SessionExpiredEvent expiry) {
                listener.accept(expiry.getSessionId());
            }
        });
    }
}
