package project;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.kafka.autoconfigure.KafkaAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.utils.KafkaTestUtils;
import ottla.Ottla;
import ottla.OttlaKafka;

/** What suites written for {@code @EmbeddedKafka} rely on. All classes have the same Spring configuration. */
@SpringBootTest(classes = SpringTest.Shop.class, properties = "spring.kafka.properties.schema.registry.url=${ottla.schema.registry.url}")
@OttlaKafka(topics = "invoices")
class SpringTest {
  @ImportAutoConfiguration(KafkaAutoConfiguration.class)
  static class Shop {}

  private static String outer;

  @BeforeAll
  static void remembersTheBroker(Ottla ottla) {
    outer = ottla.bootstrap();
  }

  @Test
  void hasTheBean(@Autowired EmbeddedKafkaBroker broker, @Autowired KafkaTemplate<String, String> template) throws Exception {
    broker.addTopics("refunds");
    assertThrows(KafkaException.class, () -> broker.addTopics("refunds"));
    assertEquals(Set.of("invoices", "refunds"), broker.getTopics());
    template.send("refunds", "before").get();
    Map<String, Object> settings = Map.of("bootstrap.servers", broker.getBrokersAsString(), "group.id", "refunds");
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      broker.consumeFromAnEmbeddedTopic(consumer, "refunds");
      assertEquals("before", KafkaTestUtils.getSingleRecord(consumer, "refunds").value());
    }
  }

  @Nested
  class WithoutAnnotation {
    @Test
    void hasTheBrokerOfItsEnclosingClass(Ottla ottla, EmbeddedKafkaBroker broker) {
      assertEquals(outer, ottla.bootstrap());
      assertEquals(outer, broker.getBrokersAsString());
    }
  }

  @Nested
  @OttlaKafka(topics = "receipts")
  class WithOtherTopics {
    @Test
    void sharesTheBroker(Ottla ottla, @Autowired EmbeddedKafkaBroker broker) {
      assertEquals(outer, ottla.bootstrap());
      assertTrue(broker.getTopics().contains("receipts"));
    }
  }

  @Nested
  @OttlaKafka(topics = "invoices", partitions = 5)
  class WithMorePartitions {
    @Test
    void getsThem(@Autowired KafkaTemplate<String, String> template) {
      assertEquals(5, template.partitionsFor("invoices").size());
    }
  }

  @Nested
  @OttlaKafka(brokerProperties = "num.partitions=7")
  class WithOtherSettings {
    @Test
    void getsItsOwnBroker(Ottla ottla, @Autowired KafkaTemplate<String, String> template) {
      assertNotEquals(outer, ottla.bootstrap());
      assertEquals(7, template.partitionsFor("created-on-demand").size());
    }

    @Test
    void getsItsOwnSchemaRegistry(Ottla ottla, @Autowired KafkaTemplate<String, String> template) {
      assertEquals(ottla.schemaRegistry(), template.getProducerFactory().getConfigurationProperties().get("schema.registry.url"));
    }
  }
}
