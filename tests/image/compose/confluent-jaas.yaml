# One node, as for confluentinc/cp-kafka with ZooKeeper: a JAAS file, the old authorizer, tools in /usr/bin, and a service that adds a SCRAM user.
x-bootstrap: localhost:9092
x-clients:
  - [security.protocol=SASL_PLAINTEXT, sasl.mechanism=PLAIN, sasl.username=ann, sasl.password=ann;pass]
  - [security.protocol=SASL_PLAINTEXT, sasl.mechanism=SCRAM-SHA-512, sasl.username=bob, sasl.password=bob-pass]
x-refused:
  - [security.protocol=SASL_PLAINTEXT, sasl.mechanism=PLAIN, sasl.username=zoo, sasl.password=zoo]
  - [security.protocol=SASL_PLAINTEXT, sasl.mechanism=SCRAM-SHA-512, sasl.username=unused, sasl.password=unused]
services:
  broker:
    image: ottla
    ports: ["9092:9092"]
    volumes: ["./jaas:/etc/kafka/jaas"]
    x-log: runs alone
    environment:
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker:29092,SASL_PLAINTEXT://localhost:9092
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN,SCRAM-SHA-512
      KAFKA_OPTS: -Xmx1g -Djava.security.auth.login.config=/etc/kafka/jaas/broker.conf -Dzookeeper.sasl.client=true
      KAFKA_AUTHORIZER_CLASS_NAME: kafka.security.authorizer.AclAuthorizer
      KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND: "true"
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    healthcheck:
      test: [CMD, /usr/bin/kafka-acls, --bootstrap-server, "localhost:29092", --list]
  ready:
    image: ottla
    x-ends: 0
    command: cub kafka-ready -b broker:29092 1 60
  users:
    image: ottla
    x-ends: 0
    depends_on: {broker: {condition: service_healthy}}
    command: kafka-configs --bootstrap-server broker:29092 --alter --user bob --add-config SCRAM-SHA-512=[password=bob-pass]
