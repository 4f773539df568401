package ottla.adapter;

import java.util.List;
import java.util.regex.Pattern;
import ottla.launcher.NotApplicable;

/** Handles the Java plugins that tests load into a broker. Ottla loads none, but some have an equivalent setting. */
final class Plugins {
    static final String PRINCIPAL_BUILDER = "principal.builder.class";
    private static final String AUTHORIZER = "authorizer.class.name";
    private static final Pattern PLUGIN_KEY = Pattern.compile(".*(policy.class.name|callback.class|reporters|assignors"
        + "|selector.class|authorizer.class.name|builder.class|server.callback.handler.class)");
    private static final Pattern TEST_CLASS = Pattern.compile("Test|\\$|Mock|Custom|RackAwareAssignor");

    private Plugins() {}

    /** Whether a setting names a class of the tests, and not one that comes with Kafka. */
    static boolean isTestClass(String value) {
        return TEST_CLASS.matcher(value).find();
    }

    static void replaceWithSettings(Settings settings) {
        // With this builder, the authorizer of its tests allows everything.
        if (settings.get(PRINCIPAL_BUILDER).endsWith("AlterCredentialsTest$TestPrincipalBuilderReturningAuthorized")) {
            settings.values.remove(AUTHORIZER);
            settings.values.remove(PRINCIPAL_BUILDER);
        }
        // This builder maps two kinds of certificate to one name, and keeps the subject of the others.
        if (settings.get(PRINCIPAL_BUILDER).equals("kafka.api.SslEndToEndAuthorizationTest$TestPrincipalBuilder")) {
            settings.values.remove(PRINCIPAL_BUILDER);
            settings.put("ssl.principal.mapping.rules",
                "RULE:^O=A server,CN=.*$/server/,RULE:^O=A .*,CN=super-user$/server/,DEFAULT");
        }
    }

    /** The names that a principal builder gives later in its test. A broker needs its PLAIN users at the start. */
    static List<String> laterUsers(String builderClass) {
        boolean changesName = builderClass.equals("kafka.server.ControllerMutationQuotaTest$TestPrincipalBuilder");
        return changesName ? List.of("ThrottledPrincipal", "UnboundedPrincipal") : List.of();
    }

    static void rejectRemaining(Settings settings) {
        settings.values.forEach((key, value) -> {
            if (PLUGIN_KEY.matcher(key).matches() && isTestClass(value)) {
                throw new NotApplicable("a Java plugin in " + key);
            }
        });
    }
}
