# Three durable nodes that form a cluster automatically, configured with Kafka's properties.
# `docker compose -f docker/compose.cluster.yaml up --build`, then `ottla -b localhost:19092 cluster health`.
x-node: &node
  image: ottla
  pull_policy: never
  stop_grace_period: 35s

x-settings: &settings
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@node1:9093,2@node2:9093,3@node3:9093
  KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,HOST://:19092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2

services:
  node1:
    <<: *node
    # Only one service builds, because several that export the same tag at once can fail.
    build:
      context: ..
      dockerfile: docker/Dockerfile
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://node1:9092,HOST://localhost:19092
    ports: ["127.0.0.1:19092:19092"]
    volumes: ["node1:/var/lib/ottla"]
  node2:
    <<: *node
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://node2:9092,HOST://localhost:29092
    ports: ["127.0.0.1:29092:19092"]
    volumes: ["node2:/var/lib/ottla"]
  node3:
    <<: *node
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://node3:9092,HOST://localhost:39092
    ports: ["127.0.0.1:39092:19092"]
    volumes: ["node3:/var/lib/ottla"]
volumes:
  node1: {}
  node2: {}
  node3: {}
