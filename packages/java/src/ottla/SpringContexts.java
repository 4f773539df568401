package ottla;

import java.util.List;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.test.context.TestContextAnnotationUtils;
import org.springframework.util.ClassUtils;

/** Connects the Spring context of an {@link OttlaKafka} class to its broker. Spring finds it through spring.factories. */
final class SpringContexts implements ContextCustomizerFactory {
  @Override
  public ContextCustomizer createContextCustomizer(Class<?> testClass, List<ContextConfigurationAttributes> attributes) {
    var annotation = TestContextAnnotationUtils.findMergedAnnotation(testClass, OttlaKafka.class);
    return annotation == null ? null : new Customizer(SharedBroker.of(annotation), annotation.bootstrapServersProperty());
  }

  /** Part of Spring's cache key, so classes with different brokers never share a context. */
  private record Customizer(SharedBroker broker, String property) implements ContextCustomizer {
    @Override
    public void customizeContext(ConfigurableApplicationContext context, MergedContextConfiguration configuration) {
      // System properties name the broker of whichever class started last. A test's own properties still win.
      var source = new MapPropertySource("ottla", broker.properties(property));
      var sources = context.getEnvironment().getPropertySources();
      if (sources.contains(StandardEnvironment.SYSTEM_PROPERTIES_PROPERTY_SOURCE_NAME)) {
        sources.addBefore(StandardEnvironment.SYSTEM_PROPERTIES_PROPERTY_SOURCE_NAME, source);
      } else {
        sources.addFirst(source);
      }
      var hasSpringKafkaTest = ClassUtils.isPresent(OttlaKafka.Extension.EMBEDDED_BROKER, SpringContexts.class.getClassLoader());
      if (hasSpringKafkaTest && !context.getBeanFactory().containsBean("embeddedKafka")) {
        context.getBeanFactory().registerSingleton("embeddedKafka", EmbeddedBroker.of(broker));
      }
    }
  }
}
