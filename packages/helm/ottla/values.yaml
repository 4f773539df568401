# The manual is docs/kubernetes.md in Ottla's repository.

# The number of brokers. Change it with `helm upgrade`, not with `kubectl scale`.
replicas: 3

# A small dedicated controller. Two brokers need it, so that either can fail. An upgrade cannot add or remove
# it, but can add brokers.
tiebreaker:
  enabled: false
  storageSize: 2Gi
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 512Mi}

# Ids of brokers whose pods start without the broker, for work on their volumes. Delete a running pod to
# stop its broker. The broker starts once its id is removed from this list.
stoppedBrokers: []

image:
  # Required: where you pushed the image built from docker/Dockerfile.
  repository: ""
  # Empty means the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Each broker's volume. Kubernetes does not let an upgrade change these.
storage:
  size: 10Gi
  # Empty means the default StorageClass.
  className: ""

resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}

# Broker settings, such as `num.partitions: 6`. They are stored in a ConfigMap, so pass secrets as
# ${env:NAME} with extraEnv. Quote numbers of 16 digits or more, such as "9223372036854775807".
config: {}

clusterSecret:
  # A Secret with the key cluster.secret, from `ottla cluster secret`. Empty generates one.
  existingSecret: ""

# Encrypts client and inter-broker traffic, the schema registry, the Iceberg catalog and the REST API.
tls:
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt. Empty generates a CA and a certificate for ten years.
  existingSecret: ""

# SCRAM-SHA-512 and ACLs. The super user `admin` always exists.
auth:
  enabled: false
  # Names of users that have only the permissions that ACLs grant.
  users: []
  # Names of users that have all permissions.
  superUsers: []
  # A Secret with each user's password under the user's name, admin included. Empty generates passwords.
  existingSecret: ""
  # Also accepts the tokens of an OAuth provider. A token for the name `admin` is the super user's.
  oauth:
    enabled: false
    # All three are required.
    jwksUrl: ""
    issuer: ""
    audience: ""
    # The claim with the user's name. Empty means sub.
    userClaim: ""
    # A JSON pointer to the user's groups, such as /groups. It also applies to the console's ID tokens.
    groupsClaim: ""

# The web console, at the Service NAME-console on port 9644.
console:
  enabled: false
  readOnly: false
  # The https URL of a proxy of your own. Empty means that of the Ingress.
  url: ""
  # The proxies' networks, whose X-Forwarded-For is trusted. Any pod in them can claim any client address.
  proxies: []
  # For the Service. Traefik's annotation for sticky sessions is set already.
  serviceAnnotations: {}
  # It needs auth.enabled, and browsers must reach it by https.
  ingress:
    enabled: false
    className: ""
    host: ""
    # A Secret with the host's certificate. Empty leaves that to the controller.
    tlsSecret: ""
    # Those of ingress-nginx for sticky sessions are set already. Other controllers need their own.
    annotations: {}
  # Single sign-on, with the meaning of the settings ottla.console.oidc.*. An empty issuer turns it off.
  oidc:
    issuer: ""
    clientId: ""
    # A Secret with the key client-secret. Empty means a public client.
    existingSecret: ""
    scopes: []
    # Both as NAME=VALUE.
    parameters: []
    requiredClaims: []
    # `access` needs auth.oauth. With `id`, userClaim names the user.
    token: access
    userClaim: ""

# Topics, users, ACLs, quotas and schemas, which a job applies after each installation and upgrade.
apply:
  # The files of `ottla apply` and the schemas that they name, by file name.
  files: {}
  # The Secret of each password variable, such as `ANN_PASSWORD: {name: ann, key: password}`.
  passwords: {}
  # Removes the undeclared configs, ACLs and quotas of the topics and principals in the files.
  prune: false
  # Consents to changes that can lose records, move keys or change access, such as a shorter retention.
  allowDataLoss: false

# Spreads the brokers over zones, and makes each one's zone its rack.
zones:
  enabled: false
  # Whether an even spread is `required` or `preferred`. With `required`, a pod that would break it stays Pending.
  spread: required
  # The pod label with the zone. Kubernetes 1.35 and later copy this one from the node.
  podLabel: topology.kubernetes.io/zone

# Whether a node for each broker is `preferred` or `required`.
antiAffinity: preferred

# Lets evictions take only one broker at a time.
disruptionBudget:
  enabled: true

restarts:
  # How long a terminating broker keeps serving, so that clients can reconnect to the previous one.
  delaySeconds: 10
  # How much longer it keeps serving while partitions need it for their majority.
  mayStopSeconds: 120
  # How long it then has to hand over its partitions and exit.
  shutdownSeconds: 60

# Access from outside Kubernetes: a Service for each broker, and one to bootstrap from.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The name that clients use, such as kafka-{id}.example.com. {id} is a broker's id, or `bootstrap`.
  # With NodePort, one name or address can serve all brokers. Write an IPv6 address as "[2001:db8::1]".
  host: ""
  # With NodePort, the bootstrap port. Broker N has this port + 1 + N.
  nodePort: 30090
  # For each Service; {id} is replaced here too.
  annotations: {}
  # The client networks that may connect. Only with LoadBalancer.
  loadBalancerSourceRanges: []
  # The Services' externalTrafficPolicy. `Local` keeps the clients' addresses, but only a broker's own node
  # forwards to it.
  trafficPolicy: Cluster
  # Allows outside access without TLS or without authentication.
  allowInsecure: false

tieredStorage:
  # Such as s3://BUCKET/PREFIX?region=REGION. Empty disables tiered storage.
  store: ""
  # A Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID.
  existingSecret: ""

mirroring:
  # A Secret with each source's client file as NAME.properties, and the key stores that those name.
  # It is mounted at /etc/ottla/secrets/mirrors.
  existingSecret: ""

# Serves the schema registry on port 8081.
schemaRegistry:
  enabled: false

# Serves the Iceberg catalog on port 8181. It needs tiered storage or ottla.iceberg.store.
icebergCatalog:
  enabled: false

# Serves the REST API, which produces and fetches records, on port 8082.
restApi:
  enabled: false

monitoring:
  # A PodMonitor and a PrometheusRule; both need the Prometheus Operator.
  podMonitor: false
  alerts: false
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboards: false
  # The labels by which Prometheus selects these objects.
  labels: {}

serviceAccount:
  # For example the cloud role for tiered storage.
  annotations: {}

# The job that checks each installation and upgrade. It has the brokers' pod annotations, variables and extra volumes.
prepare:
  serviceAccount:
    # The name of an account of your own. Empty creates one with the job's name.
    existing: ""
    # For the created account, such as the cloud role that reads your secrets.
    annotations: {}
  # Override or add to podAnnotations, for example to turn off a sidecar that would keep the job running.
  podAnnotations: {}

# On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

clusterDomain: cluster.local
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
