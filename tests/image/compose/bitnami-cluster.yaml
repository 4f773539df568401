# Three nodes, as for bitnami/kafka: the advertised listeners have no host, so each node uses its own name.
x-data: kafka-0:/bitnami/kafka/data
x-bootstrap: kafka-0:9092
x-inside: kafka-1
x-settings: &settings
  KAFKA_CFG_PROCESS_ROLES: controller,broker
  KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka-0:9093,1@kafka-1:9093,2@kafka-2:9093
  KAFKA_KRAFT_CLUSTER_ID: abcdefghijklmnopqrstuv
  KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
  KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://:9092
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CFG_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_CFG_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
  KAFKA_CFG_TRANSACTION_STATE_LOG_MIN_ISR: 2
services:
  kafka-0:
    image: ottla
    hostname: kafka-0
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 0
    volumes: ["kafka_0_data:/bitnami/kafka"]
    healthcheck:
      test: ["CMD-SHELL", "/opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --list"]
  kafka-1:
    image: ottla
    hostname: kafka-1
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 1
    volumes: ["kafka_1_data:/bitnami/kafka"]
    healthcheck:
      test: ["CMD-SHELL", "/opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --list"]
  kafka-2:
    image: ottla
    hostname: kafka-2
    environment:
      <<: *settings
      KAFKA_CFG_NODE_ID: 2
    volumes: ["kafka_2_data:/bitnami/kafka"]
    healthcheck:
      test: ["CMD-SHELL", "/opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --list"]
