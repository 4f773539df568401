//! Ottla-specific config keys, all under the prefix `ottla.`.
//!
//! A setting that Kafka already has a key for never gets a second key here.

use crate::key::{ConfigKey, broker, topic};
use crate::value::Kind::{Boolean, Int, List, Long, Password, String};

/// The config values of [`crate::topic::Durability`].
const DURABILITY: &[&str] = &["fsync", "page-cache"];

pub(super) const KEYS: &[ConfigKey] = &[
    broker("ottla.audit.events", String)
        .default("all")
        .one_of(&["all", "denied"])
        .used("Which events the audit log records: `all`, or only `denied` ones."),
    broker("ottla.audit.log", String).default("").used(
        "Destination of the audit log, which records client authentication and operations as \
         JSON: `stderr`, `file:/PATH` or `topic:NAME`; empty disables it.",
    ),
    broker("ottla.backup.compacted", Boolean).cluster_wide().used(
        "Whether the records of compacted topics are backed up to the object store, if there is \
         one. If unset, it is true, except in a cluster created by a release without this key.",
    ),
    broker("ottla.balance", String).one_of(&["on", "repair", "off"]).high().cluster_wide().used(
        "Automatic placement of replicas, leaders and metadata voters. `repair` only restores \
         fault tolerance and relieves full disks; `on` also evens out the load. If unset, it is \
         `on`, except in a cluster that was created with `off` or by a release without this key.",
    ),
    broker("ottla.balance.absent.ms", Long)
        .default("900000")
        .at_least(1_000)
        .cluster_wide()
        .used("How long a broker may be down before its replicas are rebuilt on other brokers."),
    broker("ottla.balance.bytes.per.second", Long)
        .default("52428800")
        .at_least(16_384)
        .cluster_wide()
        .used(
            "Rate at which automatic moves copy existing data into each broker. Records that are \
             produced during a move do not count.",
        ),
    broker("ottla.balance.disk.percent", Int)
        .default("80")
        .between(10, 100)
        .cluster_wide()
        .used("Disk usage in percent above which replicas move to brokers with more space."),
    broker("ottla.balance.interval.ms", Long)
        .default("10000")
        .between(100, 3_600_000)
        .cluster_wide()
        .used(
            "How often the controller checks the balance. The waits after a broker starts and \
             after a move are multiples of it.",
        ),
    broker("ottla.cluster.allow.unauthenticated", Boolean).default("false").used(
        "Allows a new cluster with an authorizer to start without authentication on its \
         controller listener. Anyone who reaches that listener can then join as a broker and \
         bypass all ACLs.",
    ),
    broker("ottla.cluster.id", String).default("").used(
        "Cluster id to use if this node forms a new cluster; empty generates a random one. A \
         node that already belongs to a cluster keeps that cluster's id.",
    ),
    broker("ottla.cluster.scram.users", Password).used(
        "SCRAM users to create if this node forms a new cluster, one per line, as for \
         `kafka-storage format --add-scram`: `SCRAM-SHA-256=[name=NAME,password=PASSWORD]`. Set \
         it on every controller. It has no effect on an existing cluster.",
    ),
    broker("ottla.cluster.secret.file", String).default("").used(
        "File with the shared secret for inter-broker authentication, created by `ottla cluster \
         secret`. Controller listeners reject connections without the secret.",
    ),
    broker("ottla.cluster.secret.required", Boolean).default("true").used(
        "Whether brokers without the cluster secret are rejected. To add a secret to a running \
         cluster, do a rolling restart with `false`, then another with `true`. Without a secret, \
         an explicit `true` enforces inter-broker authentication in a cluster that was formed \
         without it: brokers then need a super user's password in their configuration.",
    ),
    broker("ottla.console", String).default("off").one_of(&["off", "read", "on"]).used(
        "Mode of the web console (UI) at `/console/` on the HTTP listener: `on`, `read` \
         (read-only) or `off`. `ottla dev` turns it on.",
    ),
    broker("ottla.console.cluster.name", String).default("").used(
        "Name of this cluster in the web console's header and in the browser's tab, such as \
         `production`. If it is empty, the console shows the cluster id.",
    ),
    broker("ottla.console.oidc.client.id", String).default("").used(
        "Client id of the web console at its OpenID Connect provider.",
    ),
    broker("ottla.console.oidc.client.secret", Password).used(
        "Client secret of the web console at its OpenID Connect provider. Leave it unset for a \
         public client.",
    ),
    broker("ottla.console.oidc.issuer.url", String).default("").used(
        "Issuer of the OpenID Connect provider for single sign-on (SSO) to the web console, \
         exactly as in the `iss` of its tokens. It must be `https`, except on localhost. The \
         `ssl.truststore.*` options in the JAAS config of the first listener with OAUTHBEARER \
         also apply to this provider.",
    ),
    broker("ottla.console.oidc.parameters", List).default("").used(
        "Further parameters of the web console's authorization request, as `NAME=VALUE`. Some \
         providers need `audience` or `resource` to issue an access token for this cluster. \
         Token requests repeat these two.",
    ),
    broker("ottla.console.oidc.required.claims", List).default("").used(
        "Claims that a user needs for a sign-in to the web console, as `NAME=VALUE`, such as \
         `hd=example.com`. They come from the ID token, or else from the userinfo endpoint. A \
         claim that is a list must contain the value. If a name is repeated, one of its values \
         is enough.",
    ),
    broker("ottla.console.oidc.scopes", List).default("").used(
        "Scopes that the web console requests in addition to `openid`. Some providers issue a \
         refresh token only for `offline_access`.",
    ),
    broker("ottla.console.oidc.token", String).default("access").one_of(&["access", "id"]).used(
        "The token that names a user of the web console. `access`: a listener with OAUTHBEARER \
         validates the access token, as for a client. `id`: the console validates the ID token, \
         for providers whose access tokens are no JWTs. This changes nothing on Kafka listeners.",
    ),
    broker("ottla.console.oidc.user.claim", String).default("sub").used(
        "With `ottla.console.oidc.token=id`, the claim that has the user name. Choose one that \
         users cannot change. `email` counts only if `email_verified` is true.",
    ),
    broker("ottla.console.proxies", List).default("").used(
        "IP addresses or CIDR ranges of trusted reverse proxies in front of the web console, \
         such as `10.0.0.7` or `10.0.0.0/24`. For these proxies, host-based ACLs and the audit \
         log use the client address in `X-Forwarded-For` instead of the proxy's address.",
    ),
    broker("ottla.console.url", String).default("").used(
        "Public URL of the web console behind a reverse proxy, such as \
         `https://kafka.example/ottla/`. An `https` URL allows password login.",
    ),
    broker("ottla.durability", String)
        .default("fsync")
        .one_of(DURABILITY)
        .high()
        .cluster_wide()
        .used(
            "When a write counts as stored. With `fsync` it is on disk before acks=all is \
             acknowledged; with `page-cache` it is in the operating system's page cache, as in \
             Apache Kafka.",
        ),
    broker("ottla.failover.timeout.ms", Long).default("1000").between(500, 60_000).used(
        "The shortest silence after which this node suspects a peer and replaces its leaders. False \
         suspicions lengthen the timeout, up to eight times. A refused connection needs no timeout.",
    ),
    broker("ottla.fetch.verify", Boolean).default("true").used(
        "Whether fetches verify the batches that they send from disk. With false, consumers may \
         get damaged records until the scrubber finds them.",
    ),
    broker("ottla.http.listener", String).default("127.0.0.1:9644").used(
        "Address of the HTTP listener for health checks, metrics and the web console; port 0 \
         picks a free port, empty disables it. The prefix `https://` enables TLS, configured by \
         the `ssl.` keys or their `listener.name.http.` overrides.",
    ),
    broker("ottla.http.port.fallback", Boolean).default("false").used(
        "Whether the HTTP listener takes a free port if its own is in use. `ottla dev` sets it \
         unless a listener is given.",
    ),
    broker("ottla.ignore.dynamic.configs", List).default("").used(
        "Names of dynamic configs that this broker does not apply, so that one which locks clients out \
         can be removed. Health warns until they are.",
    ),
    broker("ottla.log.dir.min.free.bytes", Long).default("-1").at_least(-1).cluster_wide().used(
        "Minimum free disk space in a log directory; below it, produce requests are rejected. \
         -1 means 256 MiB or 10% of the disk, whichever is less.",
    ),
    broker("ottla.max.partitions.per.broker", Long).default("-1").at_least(-1).used(
        "Maximum number of partition replicas on this broker; new topics and partitions beyond \
         it are rejected. -1 derives the limit from `ottla.memory.bytes`, \
         up to 200000.",
    ),
    broker("ottla.memory.bytes", Long).default("-1").at_least(-1).used(
        "Memory that state, clients, replication and background work share; \
         at least 33554432. -1 means 70% of the container's or machine's memory.",
    ),
    broker("ottla.mirror.config.dir", String).default("").used(
        "Directory with a client file `NAME.properties` for each mirror, which has the address \
         and credentials of its source. Every node needs the files, and reloads them when they \
         change.",
    ),
    broker("ottla.mirror.sync.interval.ms", Int).default("5000").at_least(10).cluster_wide().used(
        "How often a mirror copies new topics, configs, group offsets and ACLs from its source.",
    ),
    broker("ottla.oauth.groups.claim", String).default("").used(
        "JSON pointer to the user's groups in an OAuth token, such as `/groups`. ACLs and \
         `super.users` name them as `Group:NAME`. Empty means that clients have no groups.",
    ),
    broker("ottla.published.port", Int).default("0").between(0, 65_535).used(
        "In a container, the host port that is mapped to the first listener. With \
         `advertised.listeners=auto` it is advertised to clients on the host. 0 uses the \
         listener's port.",
    ),
    broker("ottla.remote.cache.bytes", Long)
        .default("4294967296")
        .at_least(67_108_864)
        .used("Size of the local disk cache for reads from tiered storage."),
    broker("ottla.remote.cache.dir", String).default("").used(
        "Directory of the tiered storage read cache; empty uses a subdirectory of the first log \
         directory.",
    ),
    broker("ottla.remote.copy.max.lag.ms", Long)
        .default("900000")
        .at_least(-1)
        .cluster_wide()
        .used(
            "With tiered storage, the maximum time until a record is in the object store; -1 means \
         no limit. The leader rolls the active segment early enough to upload it in this time.",
        ),
    broker("ottla.remote.restore.check", Boolean).default("true").cluster_wide().used(
        "Whether tiered partitions refuse writes until they are compared with the object store, \
         if the broker's disks may have been restored from a copy. Without that, restored disks \
         reuse offsets during an outage of the store.",
    ),
    broker("ottla.remote.store", String).default("").high().used(
        "Object store for tiered storage: `s3://BUCKET/PREFIX?region=eu-central-1`, \
         `gs://BUCKET`, `az://CONTAINER?account=NAME` or `file:///DIR`. Credentials are read \
         from the environment, as by the cloud provider's tools.",
    ),
    broker("ottla.replica.gather.ms", Int).default("20").between(0, 1_000).used(
        "How long a leader may batch small appends for a spare follower (one beyond the \
         majority), which then needs only one fsync for them. If the majority is slow to commit, \
         they are sent after a tenth of this time. 0 sends every append to all followers \
         immediately.",
    ),
    broker("ottla.replica.priority.bytes", Int).default("262144").at_least(0).used(
        "Bytes of quiet partitions that may be in flight to a follower on the connection that \
         busy partitions do not use. A partition is busy if it needs more than a quarter of the \
         unused part.",
    ),
    broker("ottla.replica.snapshot.bytes.per.second", Long).default("67108864").at_least(65_536).used(
        "Maximum rate at which a broker sends compacted segments to one follower that is new or \
         far behind.",
    ),
    broker("ottla.retention.paused", Boolean).default("false").cluster_wide().used(
        "Whether `retention.ms` and `retention.bytes` delete nothing. `ottla cluster recover` sets \
         it, because the recovered metadata may have older limits.",
    ),
    broker("ottla.schema.registry.allow.anonymous", Boolean).default("false").used(
        "Lets clients without credentials use the schema registry, as `User:ANONYMOUS`, although \
         a Kafka listener requires authentication.",
    ),
    broker("ottla.schema.registry.allowed.hosts", List).default("").used(
        "Host names that the schema registry accepts in the `Origin` and `Host` headers, which it \
         checks to keep web pages out. Needed for some reverse proxies and web interfaces.",
    ),
    broker("ottla.schema.registry.listener", String).default("").used(
        "Address of the built-in schema registry, such as `0.0.0.0:8081`; empty disables it. The \
         prefix `https://` enables TLS, configured by the `ssl.` keys or their \
         `listener.name.registry.` overrides. `ottla dev` turns it on.",
    ),
    broker("ottla.schema.registry.max.connections", Int).default("10000").at_least(1).used(
        "Maximum number of connections to the schema registry on this broker; one more closes \
         the least recently used.",
    ),
    broker("ottla.schema.registry.port.fallback", Boolean).default("false").used(
        "Whether the schema registry takes a free port if its own is in use. `ottla dev` sets it \
         unless a port is given.",
    ),
    broker("ottla.schema.registry.sasl.listener", String).default("").used(
        "Kafka listener whose SASL settings check the passwords and tokens of schema registry \
         clients; empty uses the first client listener with SASL.",
    ),
    broker("ottla.schema.registry.takeover", String)
        .default("start")
        .one_of(&["start", "first-write"])
        .used(
            "When the topic `_schemas` becomes read-only for Kafka clients, including other \
             registries: at the built-in registry's `start`, or at its `first-write`, as in \
             `ottla dev`.",
        ),
    broker("ottla.scrub.bytes.per.second", Long)
        .default("33554432")
        .at_least(65_536)
        .cluster_wide()
        .used("Maximum rate at which a broker reads its replicas to find damage."),
    broker("ottla.scrub.interval.ms", Long)
        .default("604800000")
        .at_least(1_000)
        .cluster_wide()
        .used("Time from the end of one pass of the scrubber to the start of the next."),
    broker("ottla.share.delivery.delay.ms", Long)
        .default("0")
        .between(0, 31_536_000_000)
        .cluster_wide()
        .used("Time from a record's timestamp until a share group first delivers it."),
    broker("ottla.share.retry.backoff.max.ms", Long)
        .default("300000")
        .between(1, 31_536_000_000)
        .cluster_wide()
        .used("Longest wait of a share group's record after a failed delivery."),
    broker("ottla.share.retry.backoff.ms", Long)
        .default("0")
        .between(0, 31_536_000_000)
        .cluster_wide()
        .used("Wait of a share group's record after its first failed delivery; it doubles with each \
             further one. With 0, the record is redelivered at once."),
    broker("ottla.topic.policy", String).default("").cluster_wide().used(
        "Rules for the names, partitions, replication factors and configs of topics, as a JSON \
         list. The controller refuses a change that violates one.",
    ),
    broker("ottla.wal.enable", Boolean).default("true").cluster_wide().used(
        "Whether small appends become durable through one write-ahead log per log directory, on \
         ext4 and XFS. With false, each flush syncs every segment that was written.",
    ),
    broker("ottla.wal.sync.interval.ms", Int).default("3").between(0, 100).cluster_wide().used(
        "Least time between syncs of the write-ahead log while many partitions are written at \
         once. A lower value takes more disk writes for a lower latency.",
    ),
    broker("ottla.witness.enable", Boolean).cluster_wide().used(
        "Whether the controllers break ties in partitions with an even number of replicas, so that \
         half of them can take writes. On in clusters created with 0.6.0 or later. In a file, it \
         counts only when the cluster is created or its upgrade is finalized.",
    ),
    topic("ottla.durability", String)
        .default("fsync")
        .one_of(DURABILITY)
        .high()
        .used("When a write to this topic counts as stored: `fsync` or `page-cache`."),
    topic("ottla.remote.copy.max.lag.ms", Long).default("900000").at_least(-1).used(
        "Maximum time until a record is in the object store, if `remote.storage.enable` is \
         true or the topic is compacted and backed up; -1 means no limit. In a tiered topic, a \
         delay set with `remote.copy.lag.ms` is added to it.",
    ),
];
