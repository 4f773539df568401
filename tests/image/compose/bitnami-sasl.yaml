# Two nodes, as for bitnami/kafka: SASL on every listener, with accounts from variables and the image's default mechanisms.
x-bootstrap: one:9092,two:9092
x-clients:
  - [security.protocol=SASL_PLAINTEXT, sasl.mechanism=PLAIN, sasl.username=ann, sasl.password=first]
  - [security.protocol=SASL_PLAINTEXT, sasl.mechanism=SCRAM-SHA-256, sasl.username=bob, 'sasl.password=se"c\ond']
x-refused:
  # The default password of Bitnami's image.
  - [security.protocol=SASL_PLAINTEXT, sasl.mechanism=PLAIN, sasl.username=user, sasl.password=bitnami]
x-settings: &settings
  KAFKA_CFG_PROCESS_ROLES: broker,controller
  KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 1@one:9093,2@two:9093
  KAFKA_CFG_LISTENERS: INSIDE://:9092,CONTROLLER://:9093
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
  KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CFG_INTER_BROKER_LISTENER_NAME: INSIDE
  KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL: PLAIN
  KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  KAFKA_CLIENT_USERS: ann,bob
  KAFKA_CLIENT_PASSWORDS: first,se"c\ond
  KAFKA_INTER_BROKER_PASSWORD: third
services:
  one:
    image: ottla
    environment: {<<: *settings, KAFKA_CFG_NODE_ID: 1, KAFKA_CFG_ADVERTISED_LISTENERS: "INSIDE://one:9092"}
  two:
    image: ottla
    environment: {<<: *settings, KAFKA_CFG_NODE_ID: 2, KAFKA_CFG_ADVERTISED_LISTENERS: "INSIDE://two:9092"}
