// Spring Boot with sessions, a cache and a lock. Start `respraft proxy`, run `mvn spring-boot:run`, and try:
//
//     curl -b cookies -c cookies localhost:8080/visits
//     curl -X POST localhost:8080/sales/tea
//     curl localhost:8080/sales/tea
package example;

import jakarta.servlet.http.HttpSession;
import java.util.concurrent.locks.Lock;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.context.annotation.Bean;
import org.springframework.data.redis.cache.RedisCacheManager;
import org.springframework.data.redis.cache.RedisCacheWriter;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

@SpringBootApplication
@EnableCaching
public class Shop {
    public static void main(String[] args) {
        SpringApplication.run(Shop.class, args);
    }

    @Bean
    RedisCacheManager cacheManager(RedisConnectionFactory redis) {
        // Without immediateWrites, @CacheEvict is not awaited, so the next read can find the old entry.
        var writer = RedisCacheWriter.create(redis, options -> options.immediateWrites());
        return RedisCacheManager.builder(writer).build();
    }

    @Bean
    RedisLockRegistry locks(RedisConnectionFactory redis) {
        return new RedisLockRegistry(redis, "locks");
    }
}

@RestController
class Pages {
    private final StringRedisTemplate redis;
    private final RedisLockRegistry locks;

    Pages(StringRedisTemplate redis, RedisLockRegistry locks) {
        this.redis = redis;
        this.locks = locks;
    }

    @GetMapping("/visits")
    public int visits(HttpSession session) {
        int visits = session.getAttribute("visits") instanceof Integer earlier ? earlier + 1 : 1;
        session.setAttribute("visits", visits);
        return visits;
    }

    @GetMapping("/sales/{item}")
    @Cacheable("sales")
    public int sales(@PathVariable String item) {
        return load(item);
    }

    @PostMapping("/sales/{item}")
    @CacheEvict("sales")
    public int sell(@PathVariable String item) {
        Lock lock = locks.obtain(item);
        lock.lock();
        try {
            int sold = load(item) + 1;
            redis.opsForValue().set("sold:" + item, Integer.toString(sold));
            return sold;
        } finally {
            lock.unlock();
        }
    }

    private int load(String item) {
        String sold = redis.opsForValue().get("sold:" + item);
        return sold == null ? 0 : Integer.parseInt(sold);
    }
}
