# The saga with Jaeger.
#
#   docker compose up          build the missing images, start the services, and place three orders
#   docker compose down -v     stop, and delete the data
#
#   http://localhost:16686     Jaeger; search for the operation "POST /orders" of the service "orders"
#   http://localhost:9180      pillion's web console
#
# Ports are published on 127.0.0.1 only. To change them, set JAEGER_PORT, PILLION_PORT or ORDERS_PORT.

name: polyglot-saga

x-tracing: &tracing
  OTEL_EXPORTER_OTLP_ENDPOINT: http://jaeger:4318
  OTEL_EXPORTER_OTLP_PROTOCOL: http/protobuf
  OTEL_METRICS_EXPORTER: none # Jaeger accepts only traces.
  OTEL_LOGS_EXPORTER: none
  OTEL_RESOURCE_ATTRIBUTES: ip=127.0.0.1 # This tells Jaeger that the containers share one clock.

x-probe: &probe
  interval: 1s
  timeout: 5s
  retries: 120

x-build: &build
  context: ..
  dockerfile: polyglot-saga/Dockerfile
  additional_contexts: { workers: ../../workers }

x-pillion: &pillion
  image: pillion:demo # This profile builds quickly and runs slowly.
  pull_policy: never
  environment: # Unlike flags, these also apply to commands such as `docker compose exec pillion pillion status`.
    <<: *tracing
    PILLION_CONFIG: /etc/pillion.toml
    PILLION_DATA_DIR: /var/lib/pillion
    # This example has no logins: every container of its network can read and send events.
    PILLION_UI_LOGIN: "false"
    PILLION_LISTENERS: PLAINTEXT://0.0.0.0:9092=pillion:9092
    PILLION_UI_LISTEN: 0.0.0.0:9180
    PILLION_UI_ALLOWED_HOSTS: localhost
    PILLION_UI_TRACE_URL: http://localhost:${JAEGER_PORT:-16686}/trace/{traceId}
    ORDERS_DATABASE_URL: postgresql://shop:shop@postgres/orders
    INVENTORY_DATABASE_URL: &inventory-database postgresql://shop:shop@postgres/inventory
    PAYMENTS_DATABASE_URL: &payments-database postgresql://shop:shop@postgres/payments
  volumes:
    - ./pillion.toml:/etc/pillion.toml:ro
    - pillion:/var/lib/pillion

services:
  postgres:
    image: postgres:17.10
    command: [postgres, -c, wal_level=logical, -c, track_commit_timestamp=on, -c, max_slot_wal_keep_size=5GB]
    environment: { POSTGRES_USER: shop, POSTGRES_PASSWORD: shop }
    configs:
      - { source: databases, target: /docker-entrypoint-initdb.d/databases.sql }
    volumes: [postgres:/var/lib/postgresql/data]
    healthcheck:
      <<: *probe
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, shop]

  # Creates pillion's tables and replication slots before any service starts.
  setup:
    <<: *pillion
    build: { context: ../.., args: { PROFILE: demo } }
    command: [setup, --apply]
    depends_on:
      postgres: { condition: service_healthy }

  pillion:
    <<: *pillion
    command: [run]
    ports: ["127.0.0.1:${PILLION_PORT:-9180}:9180"]
    depends_on:
      setup: { condition: service_completed_successfully }
      jaeger: { condition: service_started }
    healthcheck:
      <<: *probe
      test: [CMD, pillion, health, --part=service] # A full disk or a failed connector does not hold the services back.

  orders:
    build: { <<: *build, target: orders }
    environment:
      <<: *tracing
      OTEL_SERVICE_NAME: orders
      OTEL_INSTRUMENTATION_JDBC_EXPERIMENTAL_SQLCOMMENTER_ENABLED: "true"
      ORDERS_JDBC_DATABASE_URL: jdbc:postgresql://postgres/orders?user=shop&password=shop
      KAFKA_BOOTSTRAP_SERVERS: pillion:9092
      SERVER_ADDRESS: 0.0.0.0
    ports: ["127.0.0.1:${ORDERS_PORT:-8080}:8080"]
    depends_on: &after-pillion
      pillion: { condition: service_healthy }

  inventory:
    build: { <<: *build, target: inventory }
    environment:
      <<: *tracing
      OTEL_SERVICE_NAME: inventory
      OTEL_NODE_RESOURCE_DETECTORS: env,host
      DATABASE_URL: *inventory-database
    depends_on: *after-pillion

  payments:
    build: &python { <<: *build, target: payments }
    environment:
      <<: *tracing
      OTEL_SERVICE_NAME: payments
      DATABASE_URL: *payments-database
    depends_on: *after-pillion

  place-orders:
    build: *python
    init: true
    command: [python, place_orders.py, "http://orders:8080"]
    depends_on: [orders, inventory, payments]

  jaeger:
    image: jaegertracing/jaeger:2.13.0
    command: [--set=extensions.jaeger_query.enable_tracing=false] # Otherwise Jaeger traces its own queries.
    ports: ["127.0.0.1:${JAEGER_PORT:-16686}:16686"]

configs:
  databases:
    content: CREATE DATABASE orders; CREATE DATABASE inventory; CREATE DATABASE payments;

volumes:
  pillion:
  postgres:
