//! Broker config keys for TLS, authorization, delegation tokens and policies, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Class, Int, List, Long, Password, String, Unknown};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("allow.everyone.if.no.acl.found", Unknown).used(
        "Whether all users have full access to a resource that has no ACL. A boolean, `false` by \
         default.",
    ),
    broker("alter.config.policy.class.name", Class).low().ignored(reason::POLICY_CLASS),
    broker("authorizer.class.name", String).default("").non_null().low().used("Set to the built-in `org.apache.kafka.metadata.authorizer.StandardAuthorizer` to \
         enable authorization with ACLs; empty disables authorization."),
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
        .used("Delay before the broker responds to a failed authentication."),
    broker("connections.max.reauth.ms", Long).default("0").used("SASL session lifetime, after which a client must re-authenticate; 0 means never."),
    broker("create.topic.policy.class.name", Class).low().ignored(reason::POLICY_CLASS),
    broker("delegation.token.expiry.check.interval.ms", Long)
        .default("3600000")
        .at_least(1)
        .low()
        .used("Interval at which the controller removes expired delegation tokens."),
    broker("delegation.token.expiry.time.ms", Long)
        .default("86400000")
        .at_least(1)
        .used("How long a delegation token is valid before it must be renewed."),
    broker("delegation.token.max.lifetime.ms", Long)
        .default("604800000")
        .at_least(1)
        .used("Maximum lifetime of a delegation token, including renewals."),
    broker("delegation.token.secret.key", Password).used("Secret key that signs and verifies delegation tokens; it must be the same on all \
         brokers. If unset, delegation tokens are disabled."),
    broker("principal.builder.class", Class)
        .default("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder")
        .per_broker()
        .ignored(reason::JAVA_SECURITY),
    broker("security.providers", String).low().ignored(reason::JAVA_SECURITY),
    broker("ssl.allow.dn.changes", Boolean).default("false").low().ignored(reason::CERTIFICATE_CHANGES),
    broker("ssl.allow.san.changes", Boolean).default("false").low().ignored(reason::CERTIFICATE_CHANGES),
    broker("ssl.cipher.suites", List).default("").distinct().per_broker().used("Enabled TLS cipher suites, by their Java names; empty enables all supported suites."),
    broker("ssl.client.auth", String)
        .default("none")
        .one_of(&["required", "requested", "none"])
        .per_broker()
        .used("Whether clients authenticate with a certificate (mutual TLS, mTLS). For a SASL \
             listener it must be set as `listener.name.X.ssl.client.auth`."),
    broker("ssl.enabled.protocols", List)
        .default("TLSv1.2,TLSv1.3")
        .distinct()
        .per_broker()
        .used("Enabled TLS versions; unsupported versions are logged at startup."),
    broker("ssl.endpoint.identification.algorithm", String)
        .default("https")
        .low()
        .per_broker()
        .used("Hostname verification for the certificates of other brokers; empty disables it."),
    broker("ssl.engine.factory.class", Class).low().per_broker().ignored(reason::TLS),
    broker("ssl.key.password", Password).per_broker().used("Password of the private key, if it differs from the keystore password."),
    broker("ssl.keymanager.algorithm", String)
        .default("SunX509")
        .per_broker()
        .ignored(reason::TLS),
    broker("ssl.keystore.certificate.chain", Password).per_broker().used("The broker's certificate chain in PEM format; requires `ssl.keystore.type=PEM`."),
    broker("ssl.keystore.key", Password).per_broker().used("The private key for `ssl.keystore.certificate.chain`, in PEM format."),
    broker("ssl.keystore.location", String).per_broker().used("Keystore file with the broker's private key and certificates; it is reloaded when it \
         changes."),
    broker("ssl.keystore.password", Password).per_broker().used("Password of the keystore."),
    broker("ssl.keystore.type", String).default("JKS").per_broker().used("Keystore format: JKS, PKCS12 or PEM. JKS and PKCS12 are interchangeable, as in Java."),
    broker("ssl.principal.mapping.rules", String).default("DEFAULT").low().used("Rules that map a client certificate's distinguished name (DN) to a user name \
         (principal)."),
    broker("ssl.protocol", String).default("TLSv1.3").per_broker().ignored(reason::TLS),
    broker("ssl.provider", String).per_broker().ignored(reason::TLS),
    broker("ssl.secure.random.implementation", String).low().per_broker().ignored(reason::TLS),
    broker("ssl.trustmanager.algorithm", String).default("PKIX").per_broker().ignored(reason::TLS),
    broker("ssl.truststore.certificates", Password).per_broker().used("Trusted certificates in PEM format; requires `ssl.truststore.type=PEM`."),
    broker("ssl.truststore.location", String).per_broker().used("Truststore file with the trusted certificates; it is reloaded when it changes."),
    broker("ssl.truststore.password", Password).per_broker().used("Password of the truststore."),
    broker("ssl.truststore.type", String).default("JKS").per_broker().used("JKS, PKCS12 or PEM."),
    broker("super.users", Unknown).used("Principals that have full access regardless of ACLs, as `User:a;User:b`."),
];
