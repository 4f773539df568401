//! Broker config keys for TLS, authorization, delegation tokens and policies, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Class, Int, List, Long, Password, String, Unknown};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("allow.everyone.if.no.acl.found", Unknown).used("Whether everybody may do everything with a resource that has no ACL."),
    broker("alter.config.policy.class.name", Class).low().ignored(reason::JAVA_SECURITY),
    broker("authorizer.class.name", String).default("").non_null().low().used("Who decides about rights: `org.apache.kafka.metadata.authorizer.StandardAuthorizer`, which is built in, or nobody."),
    broker("config.providers", List)
        .default("")
        .distinct()
        .low()
        .cluster_wide()
        .used("Aliases of the config providers that resolve `${ALIAS:…}` in the file, the environment and `--set`. Read at startup only."),
    broker("connection.failed.authentication.delay.ms", Int)
        .default("100")
        .at_least(0)
        .low()
        .used("How long somebody waits for the answer who could not be authenticated."),
    broker("connections.max.reauth.ms", Long).default("0").used("After this long a client of SASL has to authenticate again; 0 is never."),
    broker("create.topic.policy.class.name", Class).low().ignored(reason::JAVA_SECURITY),
    broker("delegation.token.expiry.check.interval.ms", Long)
        .default("3600000")
        .at_least(1)
        .low()
        .used("How often the controller removes delegation tokens that have ended."),
    broker("delegation.token.expiry.time.ms", Long)
        .default("86400000")
        .at_least(1)
        .used("How long a delegation token holds until it has to be renewed."),
    broker("delegation.token.max.lifetime.ms", Long)
        .default("604800000")
        .at_least(1)
        .used("How long a delegation token holds at most, however often it is renewed."),
    broker("delegation.token.secret.key", Password).used("What proves delegation tokens is made with it, so it is the same on every broker; without it there are none."),
    broker("principal.builder.class", Class)
        .default("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder")
        .per_broker()
        .ignored(reason::JAVA_SECURITY),
    broker("security.providers", String).low().ignored(reason::JAVA_SECURITY),
    broker("ssl.allow.dn.changes", Boolean).default("false").low().ignored(reason::CERTIFICATE_CHANGES),
    broker("ssl.allow.san.changes", Boolean).default("false").low().ignored(reason::CERTIFICATE_CHANGES),
    broker("ssl.cipher.suites", List).default("").distinct().per_broker().used("Cipher suites of TLS by Java's names; empty is all that are served."),
    broker("ssl.client.auth", String)
        .default("none")
        .one_of(&["required", "requested", "none"])
        .per_broker()
        .used("Whether clients show a certificate. With SASL it counts only as `listener.name.X.ssl.client.auth`."),
    broker("ssl.enabled.protocols", List)
        .default("TLSv1.2,TLSv1.3")
        .distinct()
        .per_broker()
        .used("Versions of TLS; those that are not served are named at the start."),
    broker("ssl.endpoint.identification.algorithm", String)
        .default("https")
        .low()
        .per_broker()
        .used("Whether the certificate of another broker has to be for its host; empty asks for no name."),
    broker("ssl.engine.factory.class", Class).low().per_broker().ignored(reason::TLS),
    broker("ssl.key.password", Password).per_broker().used("Password of the key, where it is not that of its store."),
    broker("ssl.keymanager.algorithm", String)
        .default("SunX509")
        .per_broker()
        .ignored(reason::TLS),
    broker("ssl.keystore.certificate.chain", Password).per_broker().used("The broker's certificate with those that signed it, as PEM, for `ssl.keystore.type=PEM`."),
    broker("ssl.keystore.key", Password).per_broker().used("The key of `ssl.keystore.certificate.chain`, as PEM."),
    broker("ssl.keystore.location", String).per_broker().used("File with the broker's key and certificates; it is read again when it changes."),
    broker("ssl.keystore.password", Password).per_broker().used("Password of the key store."),
    broker("ssl.keystore.type", String).default("JKS").per_broker().used("JKS, PKCS12 or PEM; the first two are taken for each other, as in Java."),
    broker("ssl.principal.mapping.rules", String).default("DEFAULT").low().used("From the name in a client's certificate to the name of a user."),
    broker("ssl.protocol", String).default("TLSv1.3").per_broker().ignored(reason::TLS),
    broker("ssl.provider", String).per_broker().ignored(reason::TLS),
    broker("ssl.secure.random.implementation", String).low().per_broker().ignored(reason::TLS),
    broker("ssl.trustmanager.algorithm", String).default("PKIX").per_broker().ignored(reason::TLS),
    broker("ssl.truststore.certificates", Password).per_broker().used("Certificates that are trusted, as PEM, for `ssl.truststore.type=PEM`."),
    broker("ssl.truststore.location", String).per_broker().used("File with the certificates that are trusted; it is read again when it changes."),
    broker("ssl.truststore.password", Password).per_broker().used("Password of the trust store."),
    broker("ssl.truststore.type", String).default("JKS").per_broker().used("JKS, PKCS12 or PEM."),
    broker("super.users", Unknown).used("Who may do everything, as `User:a;User:b`."),
];
