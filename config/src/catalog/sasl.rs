//! Broker config keys for SASL authentication, sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Class, Double, Int, List, Long, Password, Short, String};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("sasl.client.callback.handler.class", Class).ignored(reason::LOGIN),
    broker("sasl.enabled.mechanisms", List)
        .default("GSSAPI")
        .distinct()
        .per_broker()
        .used("How clients authenticate: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER. The default, Kerberos, is not served."),
    broker("sasl.jaas.config", Password).per_broker().used("Accounts of a mechanism, as `MODULE required user_NAME=\"PASSWORD\";`, under `listener.name.X.MECHANISM.sasl.jaas.config`."),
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
        .ignored(reason::KERBEROS),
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
    broker("sasl.login.retry.backoff.max.ms", Long)
        .default("10000")
        .low()
        .ignored(reason::LOGIN),
    broker("sasl.login.retry.backoff.ms", Long).default("100").low().ignored(reason::LOGIN),
    broker("sasl.mechanism.controller.protocol", String)
        .default("GSSAPI")
        .high()
        .used("How brokers authenticate to each other; the controller listener's first mechanism where it does not have this one."),
    broker("sasl.mechanism.inter.broker.protocol", String)
        .default("GSSAPI")
        .per_broker()
        .ignored(reason::LOGIN),
    broker("sasl.oauthbearer.allow.unverified.audience", Boolean)
        .default("false")
        .used("Whether tokens are taken that were made for others. Otherwise `sasl.oauthbearer.expected.audience` names who is meant."),
    broker("sasl.oauthbearer.allow.unverified.issuer", Boolean)
        .default("false")
        .used("Whether it does not matter who has issued a token. Otherwise the log asks for `sasl.oauthbearer.expected.issuer`."),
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
    broker("sasl.oauthbearer.assertion.private.key.passphrase", Password)
        .ignored(reason::LOGIN),
    broker("sasl.oauthbearer.assertion.template.file", String).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.client.credentials.client.id", String).ignored(reason::LOGIN),
    broker("sasl.oauthbearer.client.credentials.client.secret", Password)
        .ignored(reason::LOGIN),
    broker("sasl.oauthbearer.clock.skew.seconds", Int)
        .default("30")
        .low()
        .used("How far the clocks of broker and issuer may be apart."),
    broker("sasl.oauthbearer.expected.audience", List)
        .default("")
        .distinct()
        .high()
        .used("One of these has to be the audience of a token; where it is empty, tokens that have one are refused."),
    broker("sasl.oauthbearer.expected.issuer", String).high().used("Who has to have issued a token; unset takes those of everybody whose key is known."),
    broker("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long)
        .default("3600000")
        .low()
        .used("How often a server is asked for the keys that sign tokens; a token with an unknown key has it asked at once."),
    broker("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long)
        .default("10000")
        .low()
        .used("How long a server of keys is left alone at most after it was asked in vain."),
    broker("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long)
        .default("100")
        .low()
        .used("How long a server of keys is left alone at first after it was asked in vain; each time twice as long."),
    broker("sasl.oauthbearer.jwks.endpoint.url", String).used("The keys that sign tokens: `https://…` or `http://…`, or `file:///PATH`, read again when the file changes; without them no token is taken."),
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
        .used("The claim of a token that is the user's name."),
    broker("sasl.oauthbearer.token.endpoint.url", String).ignored(reason::LOGIN),
    broker("sasl.server.callback.handler.class", Class).ignored(reason::SERVER_CALLBACK),
    broker("sasl.server.max.receive.size", Int).default("524288").used("Longest message of a client that is not authenticated yet."),
];
