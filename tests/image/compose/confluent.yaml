# One node, as for confluentinc/cp-kafka with an unused ZooKeeper. Listeners derive from the advertised ones.
x-bootstrap: localhost:9092
x-data: broker:/var/lib/kafka/data
services:
  broker:
    image: ottla
    hostname: broker
    ports: ["29092:29092", "9092:9092", "9101:9101"]
    volumes: ["data:/var/lib/kafka/data"]
    environment:
      KAFKA_BROKER_ID: 1
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker:29092,PLAINTEXT_HOST://localhost:9092
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_CONFLUENT_BALANCER_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_JMX_PORT: 9101
      KAFKA_JMX_HOSTNAME: localhost
    healthcheck:
      test: nc -z localhost 9092
  ready:
    image: ottla
    x-ends: 0
    depends_on: {broker: {condition: service_healthy}}
    command: bash -c 'echo Waiting for Kafka to be ready... && cub kafka-ready -b broker:29092 1 40'
