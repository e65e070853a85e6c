# The whole story on one machine: a shop of eight services with their outboxes in Postgres, pillion between them, and
# their traces in Jaeger.
#
#   docker compose up --build --wait
#   docker compose run --rm orders             places orders in both styles of saga, so that there is something to see
#
#   http://localhost:8080                      the shop: place an order, watch its saga
#   http://localhost:16686                     Jaeger: look for the traceId of an order
#   http://localhost:9180                      pillion: topics, messages, groups, connectors, sagas
#   kcat -b localhost:9092 -L                  the topics, from this machine
#   psql postgresql://shop:shop@localhost:15432/order
#
#   docker compose down                        data stays; `down -v` removes it
#
# With Apache Kafka in place of pillion's broker, services and connectors as they are:
#
#   docker compose down -v                     what was published and read is counted for one broker
#   export BROKER=kafka:9092 COMPOSE_PROFILES=kafka
#   docker compose up --build --wait
#
# With Prometheus at http://localhost:9090: docker compose --profile metrics up --build --wait
#
# Published ports are bound to this machine only; KAFKA_PORT, SHOP_PORT, PILLION_PORT, JAEGER_PORT, POSTGRES_PORT,
# OTLP_GRPC_PORT, OTLP_HTTP_PORT and PROMETHEUS_PORT move them.

name: pillion

x-probe: &probe
  interval: 1s
  timeout: 3s
  retries: 90

# Each service that keeps something has a database server of its own.
x-database: &database
  image: postgres:17.10
  command: [postgres, -c, wal_level=logical] # what an outbox connector needs, and not the default
  mem_limit: 512m
  environment: &database-environment
    POSTGRES_USER: shop
    POSTGRES_PASSWORD: shop
  healthcheck:
    <<: *probe
    # Over TCP: while the image sets the database up, it listens on its socket only.
    test: [CMD, pg_isready, -h, 127.0.0.1, -U, shop, -d, postgres]

x-service-environment: &service-environment
  KAFKA_BOOTSTRAP_SERVERS: ${BROKER:-pillion:9092}
  HTTP_LISTEN: 0.0.0.0:8080
  OTEL_EXPORTER_OTLP_ENDPOINT: http://otel-collector:4317
  OTEL_METRICS_EXPORTER: otlp # requests and events: rates, errors and durations
  OTEL_METRIC_EXPORT_INTERVAL: "5000"

x-service: &service
  image: pillion-saga:${PILLION_BUILD_PROFILE:-demo}
  environment:
    <<: *service-environment
  depends_on: &service-needs
    pillion: { condition: service_healthy }
    kafka: { condition: service_healthy, required: false }
  mem_limit: 128m
  healthcheck:
    <<: *probe
    test: [CMD, shop, healthy] # the image has no shell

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
    image: pillion:${PILLION_BUILD_PROFILE:-demo}
    build: { context: ., args: { PROFILE: "${PILLION_BUILD_PROFILE:-demo}" } }
    # One broker, two ways in: containers are told to come to pillion:9092, this machine to 127.0.0.1:9092. Four
    # connectors, one for each outbox; BROKER sends what they publish elsewhere.
    command:
      - run
      - --config=/etc/pillion.toml
      - --listener=INTERNAL://0.0.0.0:9092=pillion:9092
      - --listener=EXTERNAL://0.0.0.0:19092=127.0.0.1:${KAFKA_PORT:-9092}
      - --set=ui.trace.url=http://localhost:${JAEGER_PORT:-16686}/trace/{traceId}
    environment:
      PILLION_BOOTSTRAP: ${BROKER:-pillion:9092}
      OTEL_EXPORTER_OTLP_ENDPOINT: http://otel-collector:4317
    volumes:
      - ./deploy/compose/pillion.toml:/etc/pillion.toml:ro
      - pillion:/var/lib/pillion
    ports:
      - 127.0.0.1:${KAFKA_PORT:-9092}:19092
      - 127.0.0.1:${PILLION_PORT:-9180}:9180
    mem_limit: 64m
    depends_on:
      customer-db: { condition: service_healthy }
      order-db: { condition: service_healthy }
      payment-db: { condition: service_healthy }
      inventory-db: { condition: service_healthy }
      otel-collector-ready: { condition: service_healthy }
      kafka: { condition: service_healthy, required: false }
    healthcheck:
      <<: *probe
      test: [CMD, pillion, health, --allow-paused, "--console=127.0.0.1:9181"] # a paused connector does not take the broker out of service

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

  # Keeps nothing: what it has to do stands in the log.
  mailer:
    <<: *service
    command: [mailer]

  # What a browser talks to.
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
    ports:
      - 127.0.0.1:${SHOP_PORT:-8080}:8080

  # docker compose run --rm orders
  orders:
    image: pillion-saga:${PILLION_BUILD_PROFILE:-demo}
    profiles: [tools]
    mem_limit: 64m
    command: [place-orders]
    environment: { SHOP_URL: "http://storefront:8080" }
    depends_on:
      storefront: { condition: service_healthy }
      order: { condition: service_healthy }
      payment: { condition: service_healthy }
      inventory: { condition: service_healthy }
      mailer: { condition: service_healthy }
      loyalty: { condition: service_healthy }
      history: { condition: service_healthy }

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
      interval: 5s
      timeout: 20s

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

  # The collector's image holds no program that could ask whether it is well: this one asks from within its network.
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
    command: [--set=extensions.jaeger_query.enable_tracing=false] # else its own queries show up as traces of `jaeger`
    ports:
      - 127.0.0.1:${JAEGER_PORT:-16686}:16686
    healthcheck:
      <<: *probe
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:13133/status"]

volumes:
  pillion:
  kafka:
  customer-db:
  order-db:
  payment-db:
  inventory-db:
  loyalty-db:
  history-db:
