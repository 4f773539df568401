package ottla;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import java.lang.reflect.Method;
import java.util.Optional;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

/**
 * Stands in Spring tests where {@code @EmbeddedKafka} stood, with the parameters of the same names.
 *
 * <p>It sets {@code spring.kafka.bootstrap-servers} and {@code spring.embedded.kafka.brokers}. With spring-kafka-test on
 * the class path there is also an {@code EmbeddedKafkaBroker} bean. Classes share a broker and its records, unless they
 * differ in {@code count}, in {@code brokerProperties}, in {@code apply}, or in the partitions of a topic.
 *
 * <p>To use the broker's schema registry, set {@code spring.kafka.properties.schema.registry.url=${ottla.schema.registry.url}}.
 */
@Documented
@Inherited
@Target(ElementType.TYPE)
@Retention(RetentionPolicy.RUNTIME)
@ExtendWith(OttlaKafka.Extension.class)
public @interface OttlaKafka {
  /** How many brokers. */
  int count() default 1;

  /** Topics that are there when the tests begin. */
  String[] topics() default {};

  /** Partitions of each of them. */
  int partitions() default 2;

  /** Settings of the brokers, such as {@code auto.create.topics.enable=false}. */
  String[] brokerProperties() default {};

  /** Files or directories of {@code ottla apply}, relative to the working directory. */
  String[] apply() default {};

  /** Another property that gets the address. */
  String bootstrapServersProperty() default "spring.kafka.bootstrap-servers";

  /** What {@link OttlaKafka} does. */
  final class Extension implements BeforeAllCallback, BeforeEachCallback, AfterEachCallback, ParameterResolver {
    static final String EMBEDDED_BROKER = "org.springframework.kafka.test.EmbeddedKafkaBroker";

    @Override
    public void beforeAll(ExtensionContext context) {
      // An earlier class may have deleted a topic.
      select(context).createTopics(annotation(context));
    }

    /** A nested class with another broker may have run since {@link #beforeAll}. */
    @Override
    public void beforeEach(ExtensionContext context) {
      select(context);
    }

    /** Points the system properties to the broker of this class. */
    private static SharedBroker select(ExtensionContext context) {
      var annotation = annotation(context);
      var broker = SharedBroker.of(annotation);
      System.getProperties().putAll(broker.properties(annotation.bootstrapServersProperty()));
      return broker;
    }

    /** The annotation of the test class, or of the nearest class around it. */
    private static OttlaKafka annotation(ExtensionContext context) {
      for (var level = Optional.of(context); level.isPresent(); level = level.get().getParent()) {
        var found = AnnotationSupport.findAnnotation(level.get().getTestClass(), OttlaKafka.class);
        if (found.isPresent()) {
          return found.get();
        }
      }
      throw new IllegalStateException(context.getDisplayName() + " has no @OttlaKafka, nor has a class around it");
    }

    @Override
    public void afterEach(ExtensionContext context) {
      SharedBroker.of(annotation(context)).ottla.endTest();
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
      var declared = parameter.getParameter();
      // Spring resolves the parameters of constructors and those with @Autowired.
      var isLeftToUs = declared.getDeclaringExecutable() instanceof Method && declared.getAnnotations().length == 0;
      return declared.getType() == Ottla.class || isLeftToUs && declared.getType().getName().equals(EMBEDDED_BROKER);
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
      var broker = SharedBroker.of(annotation(context));
      return parameter.getParameter().getType() == Ottla.class ? broker.ottla : EmbeddedBroker.of(broker);
    }
  }
}
