# One node with mounted settings, as for bitnami/kafka, and a preset cluster id.
x-bootstrap: localhost:9092
x-data: kafka:/bitnami/kafka/data
services:
  kafka:
    image: ottla
    ports: ["9092:9094"]
    volumes: ["kafka_data:/bitnami/kafka/data", "./bitnami:/bitnami/kafka/config"]
    environment:
      KAFKA_CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092
    healthcheck:
      test: kafka-cluster.sh cluster-id --bootstrap-server=localhost:9094 | grep -w 4L6g3nShT-eMCtK--X86sw
