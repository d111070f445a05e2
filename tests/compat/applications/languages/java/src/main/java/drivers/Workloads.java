package drivers;

import static drivers.Notes.note;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.function.Supplier;
import org.springframework.util.function.SingletonSupplier;

/** Runs the workloads that languages/__init__.py describes. */
public final class Workloads {
    private static final int WRITERS = 4;
    private static final long PACE_MS = Long.parseLong(System.getenv("APPLICATION_PACE_MS"));
    private static final Path STOP = Path.of(System.getenv("APPLICATION_STOP"));

    private final List<Thread> loops = new ArrayList<>();

    private interface Step {
        void run(String number) throws InterruptedException;
    }

    public static void main(String[] args) throws InterruptedException {
        Notes.exitOnUncaughtErrors();
        new Workloads().run(Target.of(args));
        note("stopped");
        Thread.currentThread().join();
    }

    private void run(Target target) throws InterruptedException {
        Driver first = target.connect();
        Supplier<Driver> second = SingletonSupplier.of(target::connect);
        for (String workload : System.getenv("APPLICATION_WORKLOADS").split(",")) {
            String key = target.key(workload);
            switch (workload) {
                case "writes" -> writes(key, first);
                case "messages" -> messages(key, first, second.get());
                case "locks" -> {
                    locks("first", ((Driver.Locking) first).lock(key));
                    locks("second", ((Driver.Locking) second.get()).lock(key));
                }
                case "caches" -> caches(key, (Driver.Caching) first, (Driver.Caching) second.get());
                case "sessions" -> sessions((Driver.Sessions) first, (Driver.Sessions) second.get());
                default -> throw new IllegalArgumentException("unknown workload " + workload);
            }
        }
        loops.forEach(Thread::start);
        for (Thread loop : loops) {
            loop.join();
        }
    }

    private void writes(String key, Driver driver) {
        for (int writer = 0; writer < WRITERS; writer++) {
            String prefix = writer + "-";
            loop("writes", number -> {
                driver.push(key, prefix + number);
                note("wrote " + prefix + number);
            });
        }
    }

    private void messages(String channel, Driver publisher, Driver subscriber) {
        subscriber.subscribe(channel, message -> note("heard " + message));
        loop("messages", number -> {
            publisher.publish(channel, number);
            note("published " + number);
        });
    }

    private void locks(String name, Lock lock) {
        loop("locks", number -> {
            if (lock.tryLock(10, TimeUnit.SECONDS)) {
                note("locked " + name);
                pace();
                note("unlocking " + name);
                lock.unlock();
            }
        });
    }

    private void caches(String key, Driver.Caching writer, Driver.Caching reader) {
        loop("caches", number -> {
            writer.store(key, number);
            note("stored " + number);
            while (!finds(reader, key, number)) {
                pace();
            }
            note("cached " + number);
        });
    }

    private static boolean finds(Driver.Caching reader, String key, String value) {
        try {
            return value.equals(reader.readCached(key));
        } catch (RuntimeException error) {
            Notes.error("caches", error);
            return false;
        }
    }

    private void sessions(Driver.Sessions creator, Driver.Sessions listener) {
        listener.onExpiry(id -> note("expired " + id));
        loop("sessions", number -> note("created " + creator.createSession()));
    }

    private void loop(String workload, Step step) {
        loops.add(new Thread(() -> {
            for (long number = 1; !Files.exists(STOP); number++) {
                try {
                    step.run(Long.toString(number));
                } catch (RuntimeException | InterruptedException error) {
                    Notes.error(workload, error);
                }
                pace();
            }
        }));
    }

    private static void pace() {
        try {
            Thread.sleep(PACE_MS);
        } catch (InterruptedException error) {
            throw new AssertionError("nothing interrupts a workload", error);
        }
    }
}
