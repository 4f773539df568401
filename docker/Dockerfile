# Ottla's image, which can replace the common Kafka images: docs/docker.md.
# Build from the repository's root: docker build -f docker/Dockerfile -t ottla .
#
# tests/image runs the second stage without a container engine, and supports only the syntax used here.
FROM rust:1.100-slim-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends make && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
RUN cargo build --release --locked --package ottla

FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends libgssapi-krb5-2 && rm -rf /var/lib/apt/lists/*
# Kerberos writes a replay cache, and the root file system may be read-only.
ENV KRB5RCACHEDIR=/dev/shm
# Debian's image has no CA certificates, which object stores and OAuth providers need.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /usr/share/doc/ca-certificates/copyright /usr/share/doc/ca-certificates/copyright
COPY LICENSE /usr/share/doc/ottla/LICENSE
COPY THIRD-PARTY-NOTICES /usr/share/doc/ottla/THIRD-PARTY-NOTICES
COPY docker/image/ /
COPY --from=build /src/target/release/ottla /usr/local/bin/ottla
# Group 0 gets the user's permissions, because some platforms assign an arbitrary uid.
RUN useradd --uid 1000 --gid 0 --home-dir /var/lib/ottla ottla \
 && mkdir -p /opt/kafka/bin /opt/kafka/config/kraft /mnt/shared/config /etc/kafka/secrets \
        /var/lib/ottla /var/lib/kafka/data /bitnami/kafka/data \
 && mkdir -m 777 /tmp/kraft-combined-logs /tmp/kafka-logs \
 && for script in acls broker-api-versions cluster configs console-consumer console-producer consumer-groups \
        get-offsets log-dirs metadata-quorum metadata-shell server-start storage topics; do \
        ln -s /usr/local/bin/kafka-script /usr/local/bin/kafka-$script; \
        ln -s /usr/local/bin/kafka-script /usr/local/bin/kafka-$script.sh; \
        ln -s /usr/local/bin/kafka-script /usr/bin/kafka-$script; \
        ln -s /usr/local/bin/kafka-script /opt/kafka/bin/kafka-$script.sh; \
    done \
 && ln -s /usr/local/bin/kafka-script /usr/local/bin/zookeeper-server-start \
 && ln -s /opt/kafka /opt/bitnami/kafka \
 && ln -s /usr/local/bin/ottla-entrypoint /opt/bitnami/scripts/kafka/entrypoint.sh \
 && ln -s /opt/bitnami/scripts/kafka/entrypoint.sh /opt/bitnami/scripts/kafka/run.sh / \
 && ln -s /etc/ottla/image.properties /opt/kafka/config/kraft/server.properties \
 && ln -s /etc/ottla/image.properties /opt/kafka/config/server.properties \
 && ln -s /etc/ottla/image.properties /etc/kafka/kafka.properties \
 && owned="/opt/kafka /mnt/shared/config /etc/kafka /etc/confluent /var/lib/ottla /var/lib/kafka /bitnami" \
 && chown -R 1000:0 $owned && chmod -R g=u $owned \
 && ln -s /opt /etc /usr /opt/kafka/
# Scripts for Ottla start here, and those for other images in /. The links above serve both.
WORKDIR /opt/kafka
USER 1000:0
VOLUME /var/lib/ottla
EXPOSE 9092 9644
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s --start-interval=200ms CMD ["ottla-healthcheck"]
ENTRYPOINT ["ottla-entrypoint"]
CMD ["ottla-server"]
