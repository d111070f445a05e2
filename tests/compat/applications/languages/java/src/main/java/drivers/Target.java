package drivers;

import java.util.List;

/** The arguments LIBRARY MODE ADDRESS... of a program. */
record Target(String library, String mode, List<String> addresses) {
    static final String MASTER = "mymaster";

    static Target of(String[] args) {
        return new Target(args[0], args[1], List.of(args).subList(2, args.length));
    }

    String key(String name) {
        return library + ":" + name;
    }

    String[] urls() {
        return addresses.stream().map(address -> "redis://" + address).toArray(String[]::new);
    }

    /** Return a new client with its own connections, like another instance of an application. */
    Driver connect() {
        return switch (library) {
            case "jedis" -> new JedisDriver(this);
            case "lettuce" -> new LettuceDriver(this, false);
            case "lettuce-master-replica" -> new LettuceDriver(this, true);
            case "redisson" -> new RedissonDriver(this);
            case "spring" -> new SpringDriver(this);
            default -> throw new IllegalArgumentException("unknown library " + library);
        };
    }

    IllegalArgumentException unknownMode() {
        return new IllegalArgumentException(library + " has no mode " + mode);
    }
}
