# syntax=docker/dockerfile:1
#
# The images of this repository:
#
#   docker build -t pillion .                      the broker and the connector, one binary
#   docker build -t pillion-saga --target saga .   the example's services; the argument names one
#
# Ports of `pillion`: 9092 for Kafka clients, 9180 for the web console, and 9181 for /metrics, /healthz and /readyz only.
# The default command is a broker with deploy/image/pillion.toml, which opens both HTTP ports and restricts Host names.
# Give another command `--config=/etc/pillion/pillion.toml` for the same.
# The advertised address follows the `=`: --listener INTERNAL://0.0.0.0:9092=pillion:9092
# Mount a volume at /var/lib/pillion, the data directory. Without one, the topics are lost with the container.
# Both images run as user 10001, write only there and to /tmp, and stop cleanly on SIGTERM. They contain the programs,
# their libraries and CA certificates, but no shell.

FROM rust:1.95-bookworm AS build
# A Cargo profile. `demo` builds much sooner and runs much slower; docker-compose.yml uses it.
ARG PROFILE=release
WORKDIR /src
COPY . .
# The caches keep the registry and what is compiled from one build to the next; the binaries are copied out of them.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target,sharing=locked \
    if [ "$PROFILE" = demo ]; then export CFLAGS="-O0 -g0"; fi \
 && cargo build --profile "$PROFILE" --locked --package pillion --package pillion-saga \
 && mkdir -p /image/data && bash deploy/image-root.sh /image/pillion "target/$PROFILE/pillion" \
 && bash deploy/image-root.sh /image/saga "target/$PROFILE/shop"

FROM scratch AS saga
COPY --from=build /image/saga/ /
USER 10001:10001
EXPOSE 8080
ENTRYPOINT ["shop"]

FROM scratch AS pillion
COPY --from=build /image/pillion/ /
# Not a part of the above: a folder that COPY makes itself belongs to whom it is told.
COPY --from=build --chown=10001:10001 --chmod=700 /image/data /var/lib/pillion
# The data directories of the common Kafka images, for kafka.environment=true: a new volume takes its owner from here.
COPY --from=build --chown=10001:10001 --chmod=700 /image/data /var/lib/kafka/data
COPY --from=build --chown=10001:10001 --chmod=700 /image/data /bitnami/kafka
COPY --from=build --chown=10001:10001 --chmod=700 /image/data /kafka
COPY --from=build --chown=10001:10001 --chmod=700 /image/data /tmp/kraft-combined-logs
COPY --from=build --chown=10001:10001 --chmod=700 /image/data /tmp/kafka-logs
COPY deploy/image/pillion.toml /etc/pillion/pillion.toml
USER 10001:10001
EXPOSE 9092 9180 9181
VOLUME /var/lib/pillion
ENTRYPOINT ["pillion"]
CMD ["broker", "--config=/etc/pillion/pillion.toml"]
