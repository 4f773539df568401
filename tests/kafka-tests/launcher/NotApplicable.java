package ottla.launcher;

/**
 * Ends a test that needs something that only Kafka's JVM broker has.
 *
 * <p>It is an Error so that the tests' retry loops do not catch it. The JVM throws its superclass when a test calls
 * a method that a replacement class lacks, which means the same.
 */
public final class NotApplicable extends NoSuchMethodError {
    private static final long serialVersionUID = 1;

    public NotApplicable(String need) {
        super(need);
    }
}
