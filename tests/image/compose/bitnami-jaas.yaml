# One node, as for bitnami/kafka: its own entrypoint writes the JAAS file to the default place, and then calls the image's scripts.
x-bootstrap: localhost:9092
x-clients:
  - [security.protocol=SASL_PLAINTEXT, sasl.mechanism=PLAIN, sasl.username=ann, sasl.password=ann;pass]
services:
  kafka:
    image: ottla
    ports: ["9092:9092"]
    volumes: ["./jaas:/accounts"]
    entrypoint: [bash, -ec]
    command:
      - |
        cp /accounts/broker.conf /opt/bitnami/kafka/config/kafka_jaas.conf
        /opt/bitnami/scripts/kafka/setup.sh
        exec /entrypoint.sh /run.sh
    environment:
      KAFKA_CFG_LISTENERS: PLAINTEXT://:9091,SASL_PLAINTEXT://:9092
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9091,SASL_PLAINTEXT://localhost:9092
      KAFKA_CFG_SASL_ENABLED_MECHANISMS: PLAIN
      KAFKA_CFG_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
