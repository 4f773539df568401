package ottla.launcher;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import org.apache.kafka.common.test.api.ClusterTemplate;
import org.apache.kafka.common.test.api.ClusterTest;
import org.apache.kafka.common.test.api.ClusterTestDefaults;
import org.apache.kafka.common.test.api.ClusterTests;

/** Tells the tests that start a cluster from the unit tests in the same jars, which would never reach Ottla. */
final class IntegrationTests {
    private static final String ANNOTATIONS = "org/apache/kafka/common/test/api/ClusterTe";
    private static final String HARNESS = "kafka/server/QuorumTestHarness";
    private static final String TEST_KIT = "org/apache/kafka/common/test/KafkaClusterTestKit";

    private IntegrationTests() {}

    static boolean startsCluster(Class<?> testClass) {
        return !Modifier.isAbstract(testClass.getModifiers()) && mentions(testClass, ANNOTATIONS, HARNESS, TEST_KIT);
    }

    static boolean startsCluster(Class<?> testClass, Method method) {
        return !annotations(method).isEmpty()
            || method.isAnnotationPresent(ClusterTemplate.class)
            || mentions(testClass, HARNESS, TEST_KIT);
    }

    /** Whether each configuration of the method runs both with dedicated controllers and on combined nodes. */
    static boolean allowsBothLayouts(Class<?> testClass, Method method) {
        ClusterTestDefaults defaults = testClass.getDeclaredAnnotation(ClusterTestDefaults.class);
        int byDefault = defaults == null ? 2 : defaults.types().length;
        List<ClusterTest> tests = annotations(method);
        return !tests.isEmpty()
            && tests.stream().allMatch(test -> (test.types().length > 0 ? test.types().length : byDefault) == 2);
    }

    private static List<ClusterTest> annotations(Method method) {
        List<ClusterTest> tests = new ArrayList<>(List.of(method.getAnnotationsByType(ClusterTest.class)));
        if (method.isAnnotationPresent(ClusterTests.class)) {
            tests.addAll(List.of(method.getAnnotation(ClusterTests.class).value()));
        }
        return tests;
    }

    /** Searches the class files, because reflection fails on unit tests whose libraries are not downloaded. */
    private static boolean mentions(Class<?> type, String... names) {
        if (type == Object.class) return false;
        try (InputStream file = type.getResourceAsStream("/" + type.getName().replace('.', '/') + ".class")) {
            String content = new String(file.readAllBytes(), StandardCharsets.ISO_8859_1);
            return List.of(names).stream().anyMatch(content::contains) || mentions(type.getSuperclass(), names);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
