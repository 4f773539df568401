# One durable node.
# `docker compose -f docker/compose.yaml up --build`
services:
  ottla:
    image: ottla
    build:
      context: ..
      dockerfile: docker/Dockerfile
    environment:
      # To run another schema registry, remove this line and port 8081 below.
      OTTLA_SCHEMA_REGISTRY_LISTENER: "0.0.0.0:8081"
      OTTLA_SCHEMA_REGISTRY_TAKEOVER: first-write
      OTTLA_REST_LISTENER: "0.0.0.0:8082"
      # If you publish another port, such as 19092:9092, advertise it to clients on the host:
      # OTTLA_PUBLISHED_PORT: "19092"
    ports:
      - "127.0.0.1:9092:9092"
      - "127.0.0.1:9644:9644"
      - "127.0.0.1:8081:8081"
      - "127.0.0.1:8082:8082"
    volumes:
      - data:/var/lib/ottla
    stop_grace_period: 35s
volumes:
  data: {}
