package ottla.launcher;

import java.lang.reflect.Method;
import java.util.HashMap;
import java.util.Map;
import java.util.regex.Pattern;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.InvocationInterceptor;
import org.junit.jupiter.api.extension.ReflectiveInvocationContext;
import org.junit.jupiter.api.extension.TestInstanceFactoryContext;
import org.junit.jupiter.api.extension.TestInstancePreConstructCallback;

/**
 * Names each test, and lets JUnit run only the requested ones. To list a class, it reports each name and runs nothing.
 *
 * <p>A name is CLASS#METHOD, followed by the arguments or "combined" in brackets. Invocations that would share a name
 * are numbered from the second on. JUnit's own index is not used, because it follows the order of a hash set.
 * Invariant: all invocations of a method are named, requested or not, so a name does not depend on the request.
 */
public final class TestSelector implements ExecutionCondition, InvocationInterceptor, TestInstancePreConstructCallback {
    private static final ConditionEvaluationResult RUN = ConditionEvaluationResult.enabled("requested");
    private static final ConditionEvaluationResult SKIP = ConditionEvaluationResult.disabled("not requested");
    /** Arguments such as `groupProtocol=classic`. Others may print an address or a random id. */
    private static final Pattern PLAIN_ARGUMENTS = Pattern.compile("[\\w=,. -]{1,100}");
    private static final Map<String, Integer> OCCURRENCES = new HashMap<>();
    private static Worker.Request request;

    static void begin(Worker.Request next) {
        request = next;
        OCCURRENCES.clear();
    }

    /** Some constructors generate keys, and JUnit calls them even for the tests that it then skips. */
    @Override
    public void preConstructTestInstance(TestInstanceFactoryContext factory, ExtensionContext context) {
        KeyPool.rewind();
    }

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        if (context.getTestMethod().isEmpty()) return RUN;
        Class<?> testClass = context.getRequiredTestClass();
        Method method = context.getRequiredTestMethod();
        String methodName = request.className() + "#" + method.getName();
        if (!isRequested(methodName) || !IntegrationTests.startsCluster(testClass, method)) return SKIP;

        boolean isInvocation = context.getUniqueId().contains("[test-template-invocation:");
        if (!isInvocation && context.getUniqueId().contains("[test-template:")) return RUN;
        String variant = isInvocation ? variant(context) : "";
        // Stopping a combined node's broker stops its controller too, unlike in Kafka's harness.
        if (variant.equals("combined") && IntegrationTests.allowsBothLayouts(testClass, method)) return SKIP;

        String name = uniqueName(methodName, variant);
        if (request.tests() == null) {
            Worker.emit(Map.of("event", "listed", "test", name));
            return SKIP;
        }
        if (!request.tests().contains(name)) return SKIP;
        RunningTest.begin(name);
        return RUN;
    }

    private static boolean isRequested(String methodName) {
        return request.tests() == null || request.tests().stream().anyMatch(
            test -> test.equals(methodName) || test.startsWith(methodName + "["));
    }

    private static String variant(ExtensionContext invocation) {
        String displayName = invocation.getDisplayName();
        if (displayName.contains("Type=Raft-")) return displayName.contains("Type=Raft-Combined") ? "combined" : "";
        String arguments = displayName.replace(invocation.getParent().orElseThrow().getDisplayName(), "")
            .replaceFirst("^[. ]+", "").replace(", ", ",").strip();
        return PLAIN_ARGUMENTS.matcher(arguments).matches() ? arguments : "";
    }

    private static String uniqueName(String methodName, String variant) {
        int occurrence = OCCURRENCES.merge(methodName + "[" + variant, 1, Integer::sum);
        String suffix = occurrence == 1 ? variant : (variant + " " + occurrence).strip();
        return suffix.isEmpty() ? methodName : methodName + "[" + suffix + "]";
    }

    @Override
    public void interceptBeforeAllMethod(
            Invocation<Void> invocation, ReflectiveInvocationContext<Method> call, ExtensionContext context)
            throws Throwable {
        // These methods of the harness only look for leaked threads, and would find those of an earlier failed test.
        boolean checksThreads = call.getExecutable().getName().matches("(setUp|tearDown)Class");
        if (checksThreads || request.tests() == null) {
            invocation.skip();
        } else {
            invocation.proceed();
        }
    }

    @Override
    public void interceptAfterAllMethod(
            Invocation<Void> invocation, ReflectiveInvocationContext<Method> call, ExtensionContext context)
            throws Throwable {
        interceptBeforeAllMethod(invocation, call, context);
    }
}
