# A TLS listener whose key store is named as for apache/kafka and cp-kafka: relative to /etc/kafka/secrets.
x-bootstrap: localhost:9092
services:
  broker:
    image: ottla
    hostname: broker
    ports: ["9092:9092"]
    command: ["sh", "-c", "ottla cert dev --dir /etc/kafka/secrets && exec /etc/kafka/docker/run"]
    environment:
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092,SSL://localhost:9093
      KAFKA_SSL_KEYSTORE_TYPE: PEM
      KAFKA_SSL_KEYSTORE_FILENAME: broker.pem
      KAFKA_SSL_TRUSTSTORE_TYPE: PEM
      KAFKA_SSL_TRUSTSTORE_FILENAME: ca.pem
      KAFKA_SSL_CLIENT_AUTH: required
    healthcheck:
      test: kafka-topics --bootstrap-server localhost:9093 --command-config /etc/kafka/secrets/client.properties --list
