//! The keys of the listener that produces and fetches over HTTP, sorted by name.

use crate::key::{ConfigKey, broker};
use crate::value::Kind::{Boolean, Int, List, String};

pub(super) const KEYS: &[ConfigKey] = &[
    broker("ottla.rest.allow.anonymous", Boolean).default("false").used(
        "Lets clients without credentials use the REST API, as `User:ANONYMOUS`, although a Kafka \
         listener requires authentication.",
    ),
    broker("ottla.rest.allowed.hosts", List).default("").used(
        "Host names that the REST API accepts in the `Origin` and `Host` headers, which it checks \
         to keep web pages out. Needed for some reverse proxies.",
    ),
    broker("ottla.rest.listener", String).default("").used(
        "Address of the REST API, which produces and fetches records, such as `0.0.0.0:8082`; \
         empty disables it. The prefix `https://` enables TLS, configured by the `ssl.` keys or \
         their `listener.name.rest.` overrides. `ottla dev` turns it on.",
    ),
    broker("ottla.rest.max.connections", Int).default("4000").at_least(1).used(
        "Maximum number of connections to the REST API on this broker; one more closes the least \
         recently used. The limit is at most one for every 256 KiB of `ottla.memory.bytes`.",
    ),
    broker("ottla.rest.port.fallback", Boolean).default("false").used(
        "Whether the REST API takes a free port if its own is in use. `ottla dev` sets it unless \
         a port is given.",
    ),
    broker("ottla.rest.sasl.listener", String).default("").used(
        "Kafka listener whose SASL settings check the passwords and tokens of REST API clients; \
         empty uses the first client listener with SASL.",
    ),
];
