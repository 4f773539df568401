package ottla.adapter;

import java.lang.reflect.Modifier;
import java.util.Optional;
import org.mockito.MockMakers;
import org.mockito.Mockito;
import org.mockito.invocation.InvocationOnMock;
import ottla.launcher.NotApplicable;
import scala.Option;

/**
 * Builds views. A view stands in for an internal object of Kafka's broker, which tests poll to wait for a state, and
 * answers its calls with requests to the node. A view must not invent a state that a test asserts.
 */
final class View {
    interface Methods {
        /** The result of the call, or null if no request can answer it. The test is then not applicable. */
        Object answer(String method, InvocationOnMock call) throws Exception;
    }

    private View() {}

    static <T> T of(Class<T> type, Methods methods) {
        // The inline maker rewrites the class for all its users, so it is only for classes that cannot be extended.
        String maker = Modifier.isFinal(type.getModifiers()) ? MockMakers.INLINE : MockMakers.SUBCLASS;
        var settings = Mockito.withSettings().stubOnly().mockMaker(maker);
        return Mockito.mock(type, settings.defaultAnswer(call -> {
            String method = call.getMethod().getName();
            Object result = method.equals("toString") ? type.getSimpleName() : methods.answer(method, call);
            if (result == null) throw new NotApplicable(type.getSimpleName() + "." + method);
            if (result instanceof Optional<?> optional && call.getMethod().getReturnType() == Option.class) {
                return Option.apply(optional.orElse(null));
            }
            return result;
        }));
    }
}
