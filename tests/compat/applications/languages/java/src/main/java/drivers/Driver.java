package drivers;

import java.util.concurrent.locks.Lock;
import java.util.function.Consumer;

/** What the workloads need from a library. Each call returns after the acknowledgement. */
interface Driver {
    void push(String key, String element);

    void publish(String channel, String message);

    void subscribe(String channel, Consumer<String> listener);

    interface Locking {
        Lock lock(String key);
    }

    interface Caching {
        void store(String key, String value);

        String readCached(String key);
    }

    interface Sessions {
        /** Return the id of a new session that expires soon. */
        String createSession();

        void onExpiry(Consumer<String> listener);
    }
}
