package ottla.adapter;

import java.util.concurrent.atomic.AtomicInteger;

/**
 * Hands out ports that stay free until a node binds them. This JVM is alone in its network namespace, and the ports
 * are below the range from which the kernel chooses, which starts at 32768 in a new namespace.
 */
public final class Ports {
    private static final int FIRST = 20_000;
    private static final int COUNT = 12_000;
    private static final AtomicInteger TAKEN = new AtomicInteger();

    private Ports() {}

    public static int next() {
        return FIRST + TAKEN.getAndIncrement() % COUNT;
    }
}
