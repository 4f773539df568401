//! Broker config keys for SASL authentication, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Class, Double, Int, List, Long, Password, Short, String};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("sasl.client.callback.handler.class", Class).ignored(reason::LOGIN),
    broker("sasl.enabled.mechanisms", List).default("GSSAPI").distinct().per_broker().used(
        "SASL mechanisms for client authentication: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, \
             OAUTHBEARER, GSSAPI (Kerberos).",
    ),
    broker("sasl.jaas.config", Password).per_broker().used(
        "JAAS configuration with the users and passwords of a SASL mechanism, as `MODULE \
         required user_NAME=\"PASSWORD\";`. Set it as \
         `listener.name.X.MECHANISM.sasl.jaas.config`.",
    ),
    broker("sasl.kerberos.kinit.cmd", String)
        .default("/usr/bin/kinit")
        .per_broker()
        .ignored(reason::KERBEROS),
    broker("sasl.kerberos.min.time.before.relogin", Long)
        .default("60000")
        .per_broker()
        .ignored(reason::KERBEROS),
    broker("sasl.kerberos.principal.to.local.rules", List)
        .default("DEFAULT")
        .distinct()
        .per_broker()
        .used(
            "Rules that map a Kerberos principal to a user name; the first that matches applies.",
        ),
    broker("sasl.kerberos.service.name", String).per_broker().ignored(reason::KERBEROS),
    broker("sasl.kerberos.ticket.renew.jitter", Double)
        .default("0.05")
        .per_broker()
        .ignored(reason::KERBEROS),
    broker("sasl.kerberos.ticket.renew.window.factor", Double)
        .default("0.8")
        .per_broker()
        .ignored(reason::KERBEROS),
    broker("sasl.login.callback.handler.class", Class).ignored(reason::LOGIN),
    broker("sasl.login.class", Class).ignored(reason::LOGIN),
    broker("sasl.login.connect.timeout.ms", Int).low().ignored(reason::LOGIN),
    broker("sasl.login.read.timeout.ms", Int).low().ignored(reason::LOGIN),
    broker("sasl.login.refresh.buffer.seconds", Short)
        .default("300")
        .per_broker()
        .ignored(reason::LOGIN),
    broker("sasl.login.refresh.min.period.seconds", Short)
        .default("60")
        .per_broker()
        .ignored(reason::LOGIN),
    broker("sasl.login.refresh.window.factor", Double)
        .default("0.8")
        .per_broker()
        .ignored(reason::LOGIN),
    broker("sasl.login.refresh.window.jitter", Double)
        .default("0.05")
        .per_broker()
        .ignored(reason::LOGIN),
    broker("sasl.login.retry.backoff.max.ms", Long).default("10000").low().ignored(reason::LOGIN),
    broker("sasl.login.retry.backoff.ms", Long).default("100").low().ignored(reason::LOGIN),
    broker("sasl.mechanism.controller.protocol", String).default("GSSAPI").high().used(
        "SASL mechanism for authentication between brokers. If the controller listener does \
             not enable it, that listener's first mechanism is used.",
    ),
    broker("sasl.mechanism.inter.broker.protocol", String)
        .default("GSSAPI")
        .per_broker()
        .ignored(reason::LOGIN),
    broker("sasl.oauthbearer.allow.unverified.audience", Boolean).default("false").used(
        "Whether OAuth tokens are accepted for any audience. If false, set \
             `sasl.oauthbearer.expected.audience`.",
    ),
    broker("sasl.oauthbearer.allow.unverified.issuer", Boolean).default("false").used(
        "Confirms that OAuth tokens from any issuer are acceptable. If false, the broker \
             logs a warning when `sasl.oauthbearer.expected.issuer` is unset.",
    ),
    broker("sasl.oauthbearer.assertion.algorithm", String)
        .default("RS256")
        .one_of_ignore_case(&["ES256", "RS256"])
        .ignored(reason::LOGIN),
    broker("sasl.oauthbearer.assertion.claim.aud", String).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.assertion.claim.exp.seconds", Int)
        .default("300")
        .between(0, 86_400)
        .low()
        .ignored(reason::LOGIN),
    broker("sasl.oauthbearer.assertion.claim.iss", String).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.assertion.claim.jti.include", Boolean)
        .default("false")
        .ignored(reason::LOGIN),
    broker("sasl.oauthbearer.assertion.claim.nbf.seconds", Int)
        .default("60")
        .between(0, 3_600)
        .low()
        .ignored(reason::LOGIN),
    broker("sasl.oauthbearer.assertion.claim.sub", String).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.assertion.file", String).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.assertion.private.key.file", String).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.assertion.private.key.passphrase", Password).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.assertion.template.file", String).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.client.credentials.client.id", String).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.client.credentials.client.secret", Password).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.clock.skew.seconds", Int)
        .default("30")
        .low()
        .used("Allowed clock skew between the broker and the OAuth token issuer."),
    broker("sasl.oauthbearer.expected.audience", List).default("").distinct().high().used(
        "Accepted audiences (`aud` claim); an OAuth token must have one of them. If empty, \
             tokens with an audience are rejected.",
    ),
    broker("sasl.oauthbearer.expected.issuer", String).high().used(
        "Required issuer (`iss` claim) of OAuth tokens. If unset, any issuer with a known \
         signing key is accepted.",
    ),
    broker("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long).default("3600000").low().used(
        "Interval between refreshes of the signing keys from the JWKS endpoint; a token \
             with an unknown key triggers an immediate refresh.",
    ),
    broker("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long)
        .default("10000")
        .low()
        .used("Maximum retry backoff after a failed request to the JWKS endpoint."),
    broker("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long).default("100").low().used(
        "Initial retry backoff after a failed request to the JWKS endpoint; it doubles with \
             each failure.",
    ),
    broker("sasl.oauthbearer.jwks.endpoint.url", String).used(
        "URL of the JWKS with the signing keys of OAuth tokens: `https://…`, `http://…` or \
         `file:///PATH`. A file is reloaded when it changes. If unset, all tokens are rejected.",
    ),
    broker("sasl.oauthbearer.jwt.retriever.class", Class)
        .default("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever")
        .ignored(reason::LOGIN),
    broker("sasl.oauthbearer.jwt.validator.class", Class)
        .default("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator")
        .ignored(reason::JWT_VALIDATOR),
    broker("sasl.oauthbearer.scope", String).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.scope.claim.name", String)
        .default("scope")
        .low()
        .ignored(reason::LOGIN),
    broker("sasl.oauthbearer.sub.claim.name", String)
        .default("sub")
        .low()
        .used("The OAuth token claim that contains the user name (principal)."),
    broker("sasl.oauthbearer.token.endpoint.url", String).ignored(reason::LOGIN),
    broker("sasl.server.callback.handler.class", Class).ignored(reason::SERVER_CALLBACK),
    broker("sasl.server.max.receive.size", Int)
        .default("524288")
        .used("Maximum size of a message from a client that has not yet authenticated."),
];
