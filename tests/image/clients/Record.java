// Runs the commands of a transcript with Kafka's own tools, all in one JVM, and prints the transcript with their answers.
//
//   java -cp 'KAFKA/libs/*' Record.java HOST:PORT cli/tests/commands/kafka_tools/answers.txt
//
// The broker is a new `ottla dev` with the settings in cli/tests/commands/kafka_tools.rs, which also describes the format.
import java.io.*;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.nio.file.*;
import java.util.*;
import org.apache.kafka.common.utils.internals.Exit;

public class Record {
    static final String TOOLS = "org.apache.kafka.tools.";
    static final Map<String, String> CLASSES = Map.ofEntries(
        Map.entry("kafka-acls", TOOLS + "AclCommand"),
        Map.entry("kafka-broker-api-versions", TOOLS + "BrokerApiVersionsCommand"),
        Map.entry("kafka-cluster", TOOLS + "ClusterTool"),
        Map.entry("kafka-configs", TOOLS + "ConfigCommand"),
        Map.entry("kafka-console-consumer", TOOLS + "consumer.ConsoleConsumer"),
        Map.entry("kafka-console-producer", TOOLS + "ConsoleProducer"),
        Map.entry("kafka-consumer-groups", TOOLS + "consumer.group.ConsumerGroupCommand"),
        Map.entry("kafka-get-offsets", TOOLS + "GetOffsetShell"),
        Map.entry("kafka-metadata-quorum", TOOLS + "MetadataQuorumCommand"),
        Map.entry("kafka-topics", TOOLS + "TopicCommand"));

    /** The first exit of a tool: its own handlers may catch the error that stands for it, and exit again. */
    static Integer code;
    static String printed;

    public static void main(String[] arguments) throws Exception {
        PrintStream transcript = System.out;
        List<String> lines = Files.readAllLines(Path.of(arguments[1]));
        for (int at = 0; at < lines.size(); at++) {
            String line = lines.get(at);
            if (line.isEmpty() || line.startsWith("#")) transcript.println(line);
            if (!line.startsWith("$ ")) continue;
            transcript.println(line);
            StringBuilder input = new StringBuilder();
            while (at + 1 < lines.size() && lines.get(at + 1).startsWith("<")) {
                transcript.println(lines.get(++at));
                input.append(lines.get(at).substring(1)).append('\n');
            }
            System.err.println(line);
            run(line.substring(2).replace("@", "--bootstrap-server=" + arguments[0]).split(" "), input.toString());
            printed.lines().forEach(answer -> transcript.println(">" + answer.replace(arguments[0], "HOST:PORT")));
            if (code != 0) transcript.println("exit " + code);
        }
        transcript.flush();
        Runtime.getRuntime().halt(0);
    }

    static void run(String[] words, String input) throws Exception {
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        List<Runnable> hooks = new ArrayList<>();
        code = null;
        System.setOut(new PrintStream(out, true));
        System.setIn(new ByteArrayInputStream(input.getBytes(StandardCharsets.UTF_8)));
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        Exit.setExitProcedure((status, message) -> {
            end(status, out);
            throw new Error("exit");
        });
        try {
            Class.forName(CLASSES.get(words[0])).getMethod("main", String[].class).invoke(null, (Object) Arrays.copyOfRange(words, 1, words.length));
            end(0, out);
        } catch (InvocationTargetException thrown) {
            if (code == null) System.err.println(thrown.getCause());
            end(1, out);
        }
        if (words[0].endsWith("producer")) hooks.forEach(Runnable::run);
    }

    static void end(int status, ByteArrayOutputStream out) {
        if (code != null) return;
        code = status;
        printed = out.toString(StandardCharsets.UTF_8);
    }
}
