package project;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static ottla.Fault.on;

import org.junit.jupiter.api.Test;
import ottla.Ottla;

/** A test that has not tested its fault fails. */
class UntestedTest {
  @Test
  void aFaultThatWasNeverHitFailsTheBlockEvenIfItWasRemoved() {
    var error = assertThrows(AssertionError.class, () -> {
      try (var ottla = Ottla.start()) {
        ottla.fault(on("Produce").topic("tpyo").disconnect()).remove();
      }
    });
    assertEquals("never hit: [Produce, topic tpyo: disconnect]", error.getMessage());
  }
}
