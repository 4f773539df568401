package ottla;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.PosixFilePermissions;

/** Where the program is: in a jar beside this one, from where it goes to the user's cache once. */
final class Program {
  private Program() {}

  /** {@code OTTLA_PROGRAM} names another one. */
  static synchronized String path() {
    var named = System.getenv("OTTLA_PROGRAM");
    return named != null && !named.isEmpty() ? named : unpacked().toString();
  }

  private static Path unpacked() {
    var system = System.getProperty("os.name");
    var mac = system.startsWith("Mac");
    if (!mac && !system.equals("Linux")) {
      throw new IllegalStateException("ottla has no program for " + system + ": use its Docker image, or WSL on Windows");
    }
    var arm = System.getProperty("os.arch").equals("aarch64");
    var machine = (mac ? "macos-" : "linux-") + (arm ? mac ? "arm64" : "aarch64" : "x86_64");
    var folder = "/ottla/program/" + machine;
    try (var named = Program.class.getResourceAsStream(folder + "/digest");
        var resource = Program.class.getResourceAsStream(folder + "/ottla")) {
      if (named == null || resource == null) {
        throw new IllegalStateException("no jar of ottla has a program for " + machine);
      }
      var digest = new String(named.readAllBytes(), StandardCharsets.US_ASCII).split(" ");
      var program = cache(mac).resolve(digest[0]).resolve("ottla");
      if (!Files.exists(program) || Files.size(program) != Long.parseLong(digest[1])) {
        Files.createDirectories(program.getParent());
        // Tests run side by side: each sees the whole file or none.
        var begun = Files.createTempFile(program.getParent(), "ottla", null);
        Files.write(begun, resource.readAllBytes());
        Files.setPosixFilePermissions(begun, PosixFilePermissions.fromString("rwx------"));
        Files.move(begun, program, StandardCopyOption.ATOMIC_MOVE);
      }
      return program;
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  private static Path cache(boolean mac) {
    var home = Path.of(System.getProperty("user.home"));
    var named = System.getenv("XDG_CACHE_HOME");
    var caches = named != null && !named.isEmpty() ? Path.of(named) : home.resolve(mac ? "Library/Caches" : ".cache");
    return caches.resolve("ottla");
  }
}
