# A mounted server.properties, as for apache/kafka, and environment variables that override it.
x-bootstrap: localhost:9092
x-data: broker:/var/lib/kafka/data
services:
  broker:
    image: ottla
    hostname: broker
    ports: ["9092:9092"]
    volumes: ["./mounted:/mnt/shared/config", "kept:/var/lib/kafka"]
    environment:
      CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
      KAFKA_NODE_ID: 1
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@broker:29093
      KAFKA_LISTENERS: PLAINTEXT_HOST://:9092,CONTROLLER://:29093,PLAINTEXT://:19092
      KAFKA_PROCESS_ROLES: broker,controller
