//! Compatibility with the client settings of Java's clients and librdkafka.
//!
//! It decides which settings are ignored silently, and normalizes values that the two libraries spell
//! differently. The settings that have an effect are in `keys`.
//! Invariant: a setting that changes the records, their partitions or the security of a connection is not in
//! `TUNING_KEYS`, so ignoring it gives a warning.

/// Settings that only tune a library. A name that ends with a dot is a prefix.
const TUNING_KEYS: &[&str] = &[
    "allow.auto.create.topics",
    "api.version.",
    "batch.num.messages",
    "broker.address.",
    "broker.version.fallback",
    "check.crcs",
    "client.rack",
    "client.software.",
    "connections.max.idle.ms",
    "coordinator.query.interval.ms",
    "debug",
    "delivery.report.only.error",
    "enable.auto.offset.store",
    "enable.metrics.push",
    "enable.partition.eof",
    "fetch.error.backoff.ms",
    "fetch.queue.backoff.ms",
    "group.protocol",
    "group.remote.assignor",
    "linger.ms",
    "log.",
    "log_level",
    "max.block.ms",
    "max.in.flight",
    "max.in.flight.requests.per.connection",
    "max.poll.records",
    "message.copy.max.bytes",
    "message.send.max.retries",
    "metadata.max.idle.ms",
    "metadata.recovery.",
    "metric.reporters",
    "metrics.",
    "partition.assignment.strategy",
    "partitioner.adaptive.partitioning.enable",
    "partitioner.availability.timeout.ms",
    "queue.buffering.",
    "queued.",
    "receive.buffer.bytes",
    "receive.message.max.bytes",
    "reconnect.backoff.",
    "retries",
    "retry.backoff.",
    "sasl.kerberos.min.time.before.relogin",
    "sasl.kerberos.ticket.renew.",
    "send.buffer.bytes",
    "socket.connection.setup.timeout.max.ms",
    "socket.keepalive.enable",
    "socket.max.fails",
    "socket.nagle.disable",
    "socket.receive.buffer.bytes",
    "socket.send.buffer.bytes",
    "statistics.interval.ms",
    "sticky.partitioning.linger.ms",
    "topic.metadata.propagation.max.ms",
    "topic.metadata.refresh.fast.",
    "topic.metadata.refresh.sparse",
];

const OAUTH_LIMIT: &str =
    "ottla fetches OAuth tokens only with client credentials; pass any other in sasl.password";

/// How to treat a documented setting that has no effect here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ignored {
    /// The value asks for what Ottla does anyway.
    Silently,
    /// One of the `TUNING_KEYS`. Only `ottla bench` warns, because its results would depend on it.
    AsTuning,
    /// With a warning that gives this reason.
    WithWarning(&'static str),
}

/// `None` for a name that neither library documents.
pub fn ignored(name: &str, value: &str) -> Option<Ignored> {
    let unless = |same: bool, reason| {
        Some(if same { Ignored::Silently } else { Ignored::WithWarning(reason) })
    };
    let class = value.rsplit('.').next().unwrap_or_default();
    match name {
        "key.serializer" | "value.serializer" | "key.deserializer" | "value.deserializer" => {
            unless(
                class.starts_with("String") || class.starts_with("Byte"),
                "keys and values are written and read as they are",
            )
        }
        "interceptor.classes" | "plugin.library.paths" => {
            unless(value.is_empty(), "ottla runs no plugins")
        }
        "partitioner" | "partitioner.class" | "partitioner.ignore.keys" => unless(
            matches!(class, "" | "murmur2" | "murmur2_random" | "DefaultPartitioner" | "false"),
            "keys are hashed with murmur2, as Java's clients do",
        ),
        "enable.ssl.certificate.verification" => unless(
            parse_bool(value) == Some(true),
            "certificates are always verified; set the CA in ssl.ca.location",
        ),
        "sasl.kerberos.kinit.cmd" => {
            unless(value.ends_with("kinit"), "ottla runs no command; set sasl.kerberos.keytab")
        }
        "ssl.protocol" => unless(matches!(value, "TLS" | "TLSv1.3"), "use ssl.enabled.protocols"),
        "ssl.crl.location" => unless(value.is_empty(), "revocation lists are not checked"),
        "sasl.oauthbearer.method" => unless(value.eq_ignore_ascii_case("oidc"), OAUTH_LIMIT),
        "sasl.login.callback.handler.class" => {
            let known = ["OAuthBearerLoginCallbackHandler", "JaasClientOauthLoginCallbackHandler"];
            unless(known.contains(&class), OAUTH_LIMIT)
        }
        "sasl.client.callback.handler.class" if value.starts_with("software.amazon.msk.") => {
            Some(Ignored::Silently)
        }
        _ if name.starts_with("sasl.oauthbearer.") || name.starts_with("sasl.login.") => {
            unless(false, OAUTH_LIMIT)
        }
        _ => {
            let matches =
                |known: &&str| name == *known || (known.ends_with('.') && name.starts_with(*known));
            TUNING_KEYS.iter().any(matches).then_some(Ignored::AsTuning)
        }
    }
}

/// Java ignores the case; librdkafka also takes `t`, `f`, `1` and `0`.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// The value of a known key in the form that the commands expect; `None` if it means "not set".
pub fn normalized(key: &str, value: &str) -> Option<String> {
    /// About 24 days: the longest time that either library takes.
    const FOREVER: &str = "2147483647";
    let value = value.trim();
    let is_optional = key.ends_with(".location")
        || key.starts_with("sasl.kerberos.")
        || matches!(key, "group.id" | "group.instance.id" | "transactional.id");
    match (key, value) {
        (_, "") if is_optional => None,
        ("ssl.ca.location" | "https.ca.location", "probe") | ("compression.type", "inherit") => {
            None
        }
        ("delivery.timeout.ms", "0") | ("metadata.max.age.ms", "-1") => Some(FOREVER.to_owned()),
        ("acks" | "auto.offset.reset" | "compression.type" | "isolation.level", _) => {
            Some(value.to_ascii_lowercase())
        }
        _ => Some(value.to_owned()),
    }
}
