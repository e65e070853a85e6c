# The demo shop: eight services with their outboxes in PostgreSQL, pillion as the broker and the connector, and Jaeger.
#
#   docker compose up                          build the missing images, start the shop, and run a first order's saga
#   docker compose up --build --wait           the same in the background, with images of the current source
#   docker compose run --rm orders             place more orders, including some that must be compensated
#   docker compose exec pillion pillion status run any command with the container's settings
#   docker compose down                        stop; add -v to delete the data
#
#   http://localhost:8080                      the shop: place an order, follow its saga and open its trace
#   http://localhost:16686                     Jaeger
#   http://localhost:9180                      pillion's web console
#   kcat -b localhost:9092 -L                  list the topics from the host
#   psql postgresql://shop:shop@localhost:15432/order
#
# To run the same services and connectors with Apache Kafka as the broker:
#
#   docker compose down -v                     stored offsets are valid for one broker only
#   export BROKER=kafka:9092 COMPOSE_PROFILES=kafka
#   docker compose up --build --wait
#
# To lose the broker's volume, and see it restore itself after half a minute (history and loyalty store their own offsets, so
# they may miss events until you run them with --rebuild):
#
#   docker compose kill pillion && docker compose rm -f pillion && docker volume rm pillion_pillion
#   docker compose up --wait pillion && docker compose logs --follow pillion
#
# To add Prometheus at http://localhost:9090: docker compose --profile metrics up --build --wait
#
# To run only a broker with TLS, SCRAM and ACLs on 127.0.0.1:9093, and its console on https://localhost:9183:
#
#   docker compose up --build --wait secure
#   docker compose cp secure:/var/lib/pillion/security ./security      ca.pem, and admin's password in users.txt
#   docker compose exec secure pillion user create alice --generate
#
# To run only a replica set of three, on 127.0.0.1:19091 to 19093 with consoles on ports 19181 to 19183, and a service
# that writes one outbox event per second:
#
#   docker compose up --build --wait ticker
#   docker compose exec member-1 pillion cluster status                shows the leader
#   docker compose run --rm ticks                                      prints the events; leave it running
#   docker compose kill member-1                                       kill the leader: the events continue after 10 s
#   docker compose start member-1                                      it returns as a follower
#   docker compose --profile replicas down                             stop; add -v to delete the data
#
# Ports are published on 127.0.0.1 only. To change them, set KAFKA_PORT, SHOP_PORT, PILLION_PORT, JAEGER_PORT,
# POSTGRES_PORT, OTLP_GRPC_PORT, OTLP_HTTP_PORT or PROMETHEUS_PORT, and for member N, KAFKA_PORT_N or PILLION_PORT_N.

# The images pillion and pillion-saga are built here, so they are never pulled from a registry.
# Pillion's settings are variables and not flags, so that commands under `docker compose exec` have them too.

name: pillion

# A release build runs in 64m. The demo profile's program alone is larger, and counts towards the limit unless the host has
# cached it, so with less memory pillion stalls while it rereads its own code.
x-memory: &memory 256m

# A busy machine divides its CPU time equally among the containers, although every event passes through pillion. A starved
# broker delays all sagas, and a starved leader is replaced. The services and their databases come next, because requests
# time out after three seconds. The other containers keep the default weight of 1024.
x-cpu-shares: &cpu-shares 16384
x-service-cpu-shares: &service-cpu-shares 4096

# Each check starts a process in its container, for as long as that runs. With about twenty containers, a shorter interval
# takes much of a small machine's CPU time.
x-probe: &probe
  interval: 5s
  timeout: 15s
  retries: 60

# A service may start once its tables exist and PostgreSQL keeps its events. A full disk, a failed connector or a waiting
# restore does not hold it back. `pillion health` without flags reports those.
x-service-may-start: &service-may-start
  <<: *probe
  test: [CMD, pillion, health, --part=service, --timeout=10s]

# Each stateful service has its own database server.
x-database: &database
  image: postgres:17.10
  # Logical replication, the commit times for a recovery, and a limit on the WAL that a stopped connector retains.
  command: [postgres, -c, wal_level=logical, -c, track_commit_timestamp=on, -c, max_slot_wal_keep_size=5GB]
  mem_limit: 512m
  cpu_shares: *service-cpu-shares
  environment: &database-environment
    POSTGRES_USER: shop
    POSTGRES_PASSWORD: shop
  healthcheck:
    <<: *probe
    # Check over TCP, because the server listens only on its Unix socket during initialization.
    test: [CMD, pg_isready, -h, 127.0.0.1, -U, shop, -d, postgres]

x-service-environment: &service-environment
  KAFKA_BOOTSTRAP_SERVERS: ${BROKER:-pillion:9092}
  HTTP_LISTEN: 0.0.0.0:8080
  OTEL_EXPORTER_OTLP_ENDPOINT: http://otel-collector:4317
  OTEL_METRICS_EXPORTER: otlp # rates, errors and durations of requests and events
  OTEL_METRIC_EXPORT_INTERVAL: "5000"

x-service: &service
  image: pillion-saga:${PILLION_BUILD_PROFILE:-demo}
  pull_policy: never
  environment:
    <<: *service-environment
  depends_on: &service-needs
    pillion: { condition: service_healthy }
    kafka: { condition: service_healthy, required: false }
  mem_limit: 128m
  cpu_shares: *service-cpu-shares
  healthcheck:
    <<: *probe
    test: [CMD, shop, healthy] # the image has no shell

x-member-environment: &member-environment
  PILLION_CONFIG: /etc/pillion/pillion.toml
  PILLION_CLUSTER: postgresql://shop:shop@ticker-db:5432/ticker # decides which member leads
  # Like the rest of this demo, the members have no logins inside its network.
  PILLION_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT
  PILLION_UI_LOGIN: "false"
  PILLION_CLUSTER_LISTENER: 0.0.0.0:9093 # for the other members
  PILLION_CLUSTER_SESSION_TIMEOUT_MS: 10000 # on a busy machine, an unoptimised leader can be silent for the default 3 s
  PILLION_POSTGRES: postgresql://shop:shop@ticker-db:5432/ticker # has the outbox
  # deploy/compose/pillion.toml explains these.
  PILLION_AUTO_INIT: "true"
  PILLION_OUTBOX_RETENTION_MS: 7d

x-member: &member
  image: pillion:${PILLION_BUILD_PROFILE:-demo}
  pull_policy: never
  profiles: [replicas]
  mem_limit: *memory
  cpu_shares: *cpu-shares
  command: [run]
  depends_on:
    ticker-db: { condition: service_healthy }
  healthcheck: *service-may-start

services:
  customer-db:
    <<: *database
    environment: { <<: *database-environment, POSTGRES_DB: customer }
    volumes: [customer-db:/var/lib/postgresql/data]

  order-db:
    <<: *database
    environment: { <<: *database-environment, POSTGRES_DB: order }
    volumes: [order-db:/var/lib/postgresql/data]
    ports:
      - 127.0.0.1:${POSTGRES_PORT:-15432}:5432

  payment-db:
    <<: *database
    environment: { <<: *database-environment, POSTGRES_DB: payment }
    volumes: [payment-db:/var/lib/postgresql/data]

  inventory-db:
    <<: *database
    environment: { <<: *database-environment, POSTGRES_DB: inventory }
    volumes: [inventory-db:/var/lib/postgresql/data]

  loyalty-db:
    <<: *database
    environment: { <<: *database-environment, POSTGRES_DB: loyalty }
    volumes: [loyalty-db:/var/lib/postgresql/data]

  history-db:
    <<: *database
    environment: { <<: *database-environment, POSTGRES_DB: history }
    volumes: [history-db:/var/lib/postgresql/data]

  pillion:
    # The demo profile builds quickly and runs slowly. Set PILLION_BUILD_PROFILE=release for optimised images.
    image: pillion:${PILLION_BUILD_PROFILE:-demo}
    pull_policy: never
    build: { context: ., args: { PROFILE: "${PILLION_BUILD_PROFILE:-demo}" } }
    # The broker advertises pillion:9092 to containers and 127.0.0.1:9092 to the host. There is one connector for each
    # of the four outboxes. Set BROKER to make them publish to another broker.
    command: [run]
    environment:
      PILLION_CONFIG: /etc/pillion.toml
      PILLION_LISTENERS: INTERNAL://0.0.0.0:9092=pillion:9092,EXTERNAL://0.0.0.0:19092=127.0.0.1:${KAFKA_PORT:-9092}
      PILLION_UI_TRACE_URL: http://localhost:${JAEGER_PORT:-16686}/trace/{traceId}
      PILLION_BOOTSTRAP: ${BROKER:-pillion:9092}
      OTEL_EXPORTER_OTLP_ENDPOINT: http://otel-collector:4317
    volumes:
      - ./deploy/compose/pillion.toml:/etc/pillion.toml:ro
      - pillion:/var/lib/pillion
      - backups:/var/backups/pillion
    ports:
      - 127.0.0.1:${KAFKA_PORT:-9092}:19092
      - 127.0.0.1:${PILLION_PORT:-9180}:9180
    mem_limit: *memory
    cpu_shares: *cpu-shares
    depends_on:
      customer-db: { condition: service_healthy }
      order-db: { condition: service_healthy }
      payment-db: { condition: service_healthy }
      inventory-db: { condition: service_healthy }
      otel-collector-ready: { condition: service_healthy }
      kafka: { condition: service_healthy, required: false }
    healthcheck: *service-may-start

  customer:
    <<: *service
    command: [customer]
    environment: { <<: *service-environment, DATABASE_URL: "postgresql://shop:shop@customer-db:5432/customer" }
    depends_on: { <<: *service-needs, customer-db: { condition: service_healthy } }

  order:
    <<: *service
    command: [order]
    environment: { <<: *service-environment, DATABASE_URL: "postgresql://shop:shop@order-db:5432/order" }
    depends_on: { <<: *service-needs, order-db: { condition: service_healthy } }

  payment:
    <<: *service
    command: [payment]
    environment: { <<: *service-environment, DATABASE_URL: "postgresql://shop:shop@payment-db:5432/payment" }
    depends_on: { <<: *service-needs, payment-db: { condition: service_healthy } }

  inventory:
    <<: *service
    command: [inventory]
    environment: { <<: *service-environment, DATABASE_URL: "postgresql://shop:shop@inventory-db:5432/inventory" }
    depends_on: { <<: *service-needs, inventory-db: { condition: service_healthy } }

  loyalty:
    <<: *service
    command: [loyalty]
    environment: { <<: *service-environment, DATABASE_URL: "postgresql://shop:shop@loyalty-db:5432/loyalty" }
    depends_on: { <<: *service-needs, loyalty-db: { condition: service_healthy } }

  history:
    <<: *service
    command: [history]
    environment: { <<: *service-environment, DATABASE_URL: "postgresql://shop:shop@history-db:5432/history" }
    depends_on: { <<: *service-needs, history-db: { condition: service_healthy } }

  # The mailer has no database. It reads its work from the topics.
  mailer:
    <<: *service
    command: [mailer]

  # The storefront serves the shop's page and forwards its requests.
  storefront:
    <<: *service
    build: { context: ., target: saga, args: { PROFILE: "${PILLION_BUILD_PROFILE:-demo}" } }
    command: [storefront]
    environment:
      <<: *service-environment
      ORDER_URL: http://order:8080
      CUSTOMER_URL: http://customer:8080
      HISTORY_URL: http://history:8080
      LOYALTY_URL: http://loyalty:8080
      # The browser follows these links, so they use the published ports.
      TRACE_URL: http://localhost:${JAEGER_PORT:-16686}/trace/{traceId}
      CONSOLE_URL: http://localhost:${PILLION_PORT:-9180}
    ports:
      - 127.0.0.1:${SHOP_PORT:-8080}:8080

  # Places an order unless one has been completed, and prints the shop's address once its saga has ended. It keeps
  # running, because `up --wait` takes an exit for a failure.
  first-order:
    image: busybox:1.37.0
    mem_limit: 32m
    init: true
    command:
      - sh
      - -ec
      - |
        rm -f /tmp/completed
        sagas() { timeout 10 wget -q -O - "http://storefront:8080/sagas?state=$$1"; }
        deadline=$$(($$(date +%s) + 240))
        until sagas completed | grep -q orderId; do
          [ "$$(date +%s)" -lt $$deadline ] || { echo "The first order's saga has not completed. See the logs of order and pillion."; exit 1; }
          # A request that has timed out may still have placed its order, so each attempt checks first.
          if [ -z "$$placed" ] && known=$$(sagas started && sagas completed) && ! echo "$$known" | grep -q orderId; then
            timeout 30 wget -q -O /dev/null --header 'Content-Type: application/json' http://storefront:8080/orders \
              --post-data '{"customer": "ada", "sku": "bicycle", "quantity": 1, "amountCents": 45000, "style": "orchestrated"}' &&
              placed=yes || sleep 10
          fi
          sleep 1
        done
        echo "The first order's saga has completed. The shop is at http://localhost:${SHOP_PORT:-8080}"
        touch /tmp/completed
        exec sleep infinity
    depends_on: &whole-shop
      storefront: { condition: service_healthy }
      order: { condition: service_healthy }
      payment: { condition: service_healthy }
      inventory: { condition: service_healthy }
      mailer: { condition: service_healthy }
      loyalty: { condition: service_healthy }
      history: { condition: service_healthy }
    healthcheck:
      <<: *probe
      test: [CMD, test, -e, /tmp/completed]

  # docker compose run --rm orders
  orders:
    image: pillion-saga:${PILLION_BUILD_PROFILE:-demo}
    pull_policy: never
    profiles: [tools]
    mem_limit: 64m
    command: [place-orders]
    environment: { SHOP_URL: "http://storefront:8080" }
    depends_on: *whole-shop

  # Only with `--profile kafka` and BROKER=kafka:9092.
  kafka:
    image: apache/kafka:4.4.0
    profiles: [kafka]
    mem_limit: 2g
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    volumes:
      - kafka:/var/lib/kafka/data
    healthcheck:
      <<: *probe
      test: [CMD, /opt/kafka/bin/kafka-broker-api-versions.sh, --bootstrap-server, "localhost:9092"]
      timeout: 20s

  # Only with `--profile secure`, or by name. The first start creates a development CA, a certificate and the user admin.
  secure-init:
    image: pillion:${PILLION_BUILD_PROFILE:-demo}
    pull_policy: never
    build: { context: ., args: { PROFILE: "${PILLION_BUILD_PROFILE:-demo}" } }
    profiles: [secure]
    mem_limit: *memory
    command: [security, init, /var/lib/pillion/security, --host=127.0.0.1, --host=secure, --port=9093, --if-not-exists]
    volumes:
      - secure:/var/lib/pillion

  # The host connects to 127.0.0.1:9093, and other containers to secure:9092.
  secure:
    image: pillion:${PILLION_BUILD_PROFILE:-demo}
    pull_policy: never
    profiles: [secure]
    mem_limit: *memory
    command: [broker]
    environment:
      PILLION_CONFIG: /var/lib/pillion/security/server.properties
      PILLION_DATA_DIR: /var/lib/pillion/data
      PILLION_LISTENERS: SASL_SSL://0.0.0.0:9093,INTERNAL://0.0.0.0:9092=secure:9092
      PILLION_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:SASL_SSL
      PILLION_LISTENER_NAME_INTERNAL_SASL_ENABLED_MECHANISMS: SCRAM-SHA-512
      PILLION_UI_LISTEN: 0.0.0.0:9180
      PILLION_UI_ALLOWED_HOSTS: secure
      PILLION_UI_SSL_CERTIFICATE_LOCATION: /var/lib/pillion/security/broker.pem
      PILLION_UI_SSL_KEY_LOCATION: /var/lib/pillion/security/broker.key
      # For `docker compose exec secure pillion …`, which then connects as admin.
      PILLION_BOOTSTRAP: 127.0.0.1:9093
      PILLION_COMMAND_CONFIG: /var/lib/pillion/security/client.properties
    volumes:
      - secure:/var/lib/pillion
    ports:
      - 127.0.0.1:9093:9093
      - 127.0.0.1:9183:9180
    depends_on:
      secure-init: { condition: service_completed_successfully }
    healthcheck:
      <<: *probe
      test: [CMD, pillion, health, --allow-full-disk, --timeout=10s]

  # Only with `--profile replicas`, or by name. Other containers connect to member-1:9092,member-2:9092,member-3:9092.
  member-1:
    <<: *member
    build: { context: ., args: { PROFILE: "${PILLION_BUILD_PROFILE:-demo}" } }
    environment:
      <<: *member-environment
      PILLION_NODE_ID: 1
      PILLION_CLUSTER_ADVERTISED_LISTENER: member-1
      PILLION_LISTENERS: INTERNAL://0.0.0.0:9092=member-1:9092,EXTERNAL://0.0.0.0:19092=127.0.0.1:${KAFKA_PORT_1:-19091}
    volumes: [member-1:/var/lib/pillion]
    ports:
      - 127.0.0.1:${KAFKA_PORT_1:-19091}:19092
      - 127.0.0.1:${PILLION_PORT_1:-19181}:9180

  member-2:
    <<: *member
    environment:
      <<: *member-environment
      PILLION_NODE_ID: 2
      PILLION_CLUSTER_ADVERTISED_LISTENER: member-2
      PILLION_LISTENERS: INTERNAL://0.0.0.0:9092=member-2:9092,EXTERNAL://0.0.0.0:19092=127.0.0.1:${KAFKA_PORT_2:-19092}
    volumes: [member-2:/var/lib/pillion]
    ports:
      - 127.0.0.1:${KAFKA_PORT_2:-19092}:19092
      - 127.0.0.1:${PILLION_PORT_2:-19182}:9180

  member-3:
    <<: *member
    environment:
      <<: *member-environment
      PILLION_NODE_ID: 3
      PILLION_CLUSTER_ADVERTISED_LISTENER: member-3
      PILLION_LISTENERS: INTERNAL://0.0.0.0:9092=member-3:9092,EXTERNAL://0.0.0.0:19092=127.0.0.1:${KAFKA_PORT_3:-19093}
    volumes: [member-3:/var/lib/pillion]
    ports:
      - 127.0.0.1:${KAFKA_PORT_3:-19093}:19092
      - 127.0.0.1:${PILLION_PORT_3:-19183}:9180

  ticker-db:
    <<: *database
    profiles: [replicas]
    environment: { <<: *database-environment, POSTGRES_DB: ticker }
    volumes: [ticker-db:/var/lib/postgresql/data]

  # Writes one numbered event per second, so that a lost or repeated one is easy to see. An error ends `\watch`, so
  # the loop starts it again.
  ticker:
    image: postgres:17.10
    profiles: [replicas]
    mem_limit: 64m
    init: true
    command:
      - bash
      - -c
      - |
        while sleep 1; do psql 'postgresql://shop:shop@ticker-db:5432/ticker?application_name=ticker&connect_timeout=10' <<'SQL'
        INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
        SELECT gen_random_uuid(), 'tick', 'clock', 'Ticked', to_jsonb(count(*) + 1) FROM outbox \watch 1
        SQL
        done
    depends_on:
      member-1: { condition: service_healthy }
      member-2: { condition: service_healthy }
      member-3: { condition: service_healthy }

  # docker compose run --rm ticks
  ticks:
    image: pillion:${PILLION_BUILD_PROFILE:-demo}
    pull_policy: never
    profiles: [tools]
    mem_limit: *memory
    command: [consume, outbox.event.tick, --wait]
    environment: { PILLION_BOOTSTRAP: "member-1:9092,member-2:9092,member-3:9092" }

  # Only with `--profile metrics`.
  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [metrics]
    mem_limit: 512m
    volumes:
      - ./deploy/compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
    ports:
      - 127.0.0.1:${PROMETHEUS_PORT:-9090}:9090
    depends_on:
      pillion: { condition: service_healthy }
    healthcheck:
      <<: *probe
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:9090/-/ready"]

  otel-collector:
    image: otel/opentelemetry-collector-contrib:0.161.0
    mem_limit: 512m
    command: [--config=/etc/otel-config.yaml]
    volumes:
      - ./otel-config.yaml:/etc/otel-config.yaml:ro
    ports:
      - 127.0.0.1:${OTLP_GRPC_PORT:-4317}:4317
      - 127.0.0.1:${OTLP_HTTP_PORT:-4318}:4318
    depends_on:
      jaeger: { condition: service_healthy }

  # The collector's image has no tool for a health check, so this container runs one in the collector's network.
  otel-collector-ready:
    image: busybox:1.37.0
    mem_limit: 32m
    network_mode: service:otel-collector
    command: [sleep, infinity]
    init: true
    depends_on:
      otel-collector: { condition: service_started }
    healthcheck:
      <<: *probe
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:13133/"]

  jaeger:
    image: jaegertracing/jaeger:2.13.0
    mem_limit: 1g
    command: [--set=extensions.jaeger_query.enable_tracing=false] # otherwise Jaeger traces its own queries
    ports:
      - 127.0.0.1:${JAEGER_PORT:-16686}:16686
    healthcheck:
      <<: *probe
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:13133/status"]

volumes:
  pillion:
  backups:
  secure:
  member-1:
  member-2:
  member-3:
  ticker-db:
  kafka:
  customer-db:
  order-db:
  payment-db:
  inventory-db:
  loyalty-db:
  history-db:
