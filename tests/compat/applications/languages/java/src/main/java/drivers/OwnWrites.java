package drivers;

/** Writes 0 to 99 with Redisson, and notes what it reads right after each write. */
public final class OwnWrites {
    public static void main(String[] args) {
        Notes.exitOnUncaughtErrors();
        var target = Target.of(args);
        var bucket = RedissonDriver.connect(target).getBucket(target.key("bucket"));
        for (int number = 0; number < 100; number++) {
            bucket.set(number);
            Notes.note(String.valueOf(bucket.get()));
        }
        System.exit(0);
    }
}
