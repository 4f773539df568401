# The image without any configuration.
x-bootstrap: localhost:9092
services:
  broker:
    image: ottla
    ports: ["9092:9092"]
