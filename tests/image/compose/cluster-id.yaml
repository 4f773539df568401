# Two nodes with the controllers' addresses configured as in Kafka 4, and a preset cluster id.
x-bootstrap: localhost:29092
x-settings: &settings
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
  KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: kafka-1:9093,kafka-2:9093
  KAFKA_LISTENERS: PLAINTEXT://:19092,CONTROLLER://:9093,PLAINTEXT_HOST://:9092
  KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
  CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
x-healthcheck: &healthcheck
  test: kafka-cluster cluster-id --bootstrap-server=localhost:9092 | grep -w 4L6g3nShT-eMCtK--X86sw
services:
  kafka-1:
    image: ottla
    hostname: kafka-1
    ports: ["29092:9092"]
    healthcheck: *healthcheck
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 1
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-1:19092,PLAINTEXT_HOST://localhost:29092
  kafka-2:
    image: ottla
    hostname: kafka-2
    ports: ["39092:9092"]
    healthcheck: *healthcheck
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka-2:19092,PLAINTEXT_HOST://localhost:39092
