# syntax=docker/dockerfile:1
#
# The images of this repository:
#
#   docker build -t pillion .                      the broker and the connector, one binary
#   docker build -t pillion-saga --target saga .   the example's services; the argument names one
#   docker build -t localhost/pillion-testcontainers:0.6.0 --target testcontainers .    a broker for tests
#   docker build --target binaries --output DIR .  no image, only the programs `pillion` and `shop`
#
# Add `--build-context programs=DIR` to take `pillion`, or `shop` for the example, from DIR instead of compiling.
# They must be static, or run on Debian 12.
#
# Ports of `pillion`: 9092 for Kafka clients, 9180 for the web console, and 9181 for /metrics, /healthz and /readyz only.
# The default command is a broker with deploy/image/pillion.toml, which opens both HTTP ports and restricts Host names.
# Give another command `--config=/etc/pillion/pillion.toml` for the same.
# A listener for other containers must name its protocol. The advertised address follows the `=`, as in
# --listen SASL_SSL://0.0.0.0:9092=pillion:9092.
# Mount a volume at /var/lib/pillion, the data directory. Without one, the topics are lost with the container.
# A volume for backup.url belongs at /var/backups/pillion.
# The first two images run as user 10001, write only there and to /tmp, and stop cleanly on SIGTERM. They contain the
# programs, their libraries and CA certificates, but no shell.

FROM rust:1.100-bookworm AS programs
# A Cargo profile. `demo` builds much sooner and runs much slower; docker-compose.yml uses it.
ARG PROFILE=release
WORKDIR /src
COPY . .
# The caches keep the registry and what is compiled from one build to the next; the binaries are copied out of them.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target,sharing=locked \
    if [ "$PROFILE" = demo ]; then export CFLAGS="-O0 -g0"; fi \
 && cargo build --profile "$PROFILE" --locked --package pillion \
 && cp "target/$PROFILE/pillion" /
# Only the targets that contain the shop compile it. BuildKit sets this argument to the name of the build's target.
ARG TARGETSTAGE
# Selecting both packages keeps the features of their common dependencies, so that Cargo can reuse most of those.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target,sharing=locked \
    case "$TARGETSTAGE" in default | pillion | testcontainers) exit 0 ;; esac \
 && if [ "$PROFILE" = demo ]; then export CFLAGS="-O0 -g0"; quick=.ci/quick-librdkafka; fi \
 && $quick cargo build --profile "$PROFILE" --locked --package pillion --package pillion-saga --bin shop \
 && cp "target/$PROFILE/shop" /

FROM scratch AS binaries
COPY --from=programs /pillion /shop /

# The source of the libraries and CA certificates.
FROM debian:bookworm-slim AS system
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates
COPY deploy/image-root.sh /

FROM system AS saga-root
RUN --mount=from=programs,source=shop,target=/shop bash /image-root.sh /image/saga /shop

FROM system AS pillion-root
RUN --mount=from=programs,source=pillion,target=/pillion bash /image-root.sh /image/pillion /pillion
# A new volume takes its owner and mode from these directories. Their group is root, because `docker run --user UID` and
# OpenShift run other users in it. The second line has those of the common Kafka images, for kafka.environment=true.
RUN cd /image/pillion && install -d -o 10001 -g 0 -m 770 var/lib/pillion var/backups/pillion \
    var/lib/kafka/data bitnami/kafka kafka tmp/kraft-combined-logs tmp/kafka-logs

FROM scratch AS saga
COPY --from=saga-root /image/saga/ /
USER 10001:10001
EXPOSE 8080
ENTRYPOINT ["shop"]

# Testcontainers' Kafka modules pass a shell command, so this image has no entry point. They expect the start scripts of
# Apache's or Confluent's image, edit Confluent's, and write to the working directory.
FROM debian:bookworm-slim AS testcontainers
RUN useradd --uid 10001 --create-home pillion && install -d -o pillion -g pillion /var/lib/pillion
COPY --from=programs --chmod=755 /pillion /usr/local/bin/
COPY --chmod=755 deploy/image/testcontainers.sh /usr/local/bin/
RUN install -d -o pillion /etc/confluent/docker /etc/kafka/docker \
 && install -o pillion /dev/null /etc/confluent/docker/bash-config \
 && echo '#!/bin/sh' | install -o pillion /dev/stdin /etc/confluent/docker/configure \
 && for name in /etc/kafka/docker/run /etc/confluent/docker/run /etc/confluent/docker/launch \
      /usr/local/bin/kafka-storage /usr/local/bin/zookeeper-server-start; do ln -s /usr/local/bin/testcontainers.sh $name; done
ENV PILLION_KAFKA_ENVIRONMENT=true PILLION_LOG_DURABILITY=async PILLION_LOG_MIN_FREE_BYTES=0
USER 10001:10001
WORKDIR /home/pillion
# The modules' shell ignores SIGTERM, and the data is temporary.
STOPSIGNAL SIGKILL
CMD ["/etc/kafka/docker/run"]

FROM scratch AS pillion
COPY --from=pillion-root /image/pillion/ /
COPY deploy/image/pillion.toml /etc/pillion/pillion.toml
USER 10001:10001
EXPOSE 9092 9180 9181
VOLUME /var/lib/pillion
ENTRYPOINT ["pillion"]
CMD ["broker", "--config=/etc/pillion/pillion.toml"]
