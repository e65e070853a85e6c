# syntax=docker/dockerfile:1
#
# The three services. The build context is the folder `examples`, and compose.yaml adds the context `workers`.

FROM maven:3.10-eclipse-temurin-25 AS orders-build
WORKDIR /app
COPY polyglot-saga/orders .
RUN --mount=type=cache,target=/maven mvn -Dmaven.repo.local=/maven --batch-mode --quiet --activate-profiles agent package

FROM eclipse-temurin:25-jre AS orders
WORKDIR /app
COPY --from=orders-build /app/target/*.jar ./
USER 10001
CMD ["java", "-javaagent:opentelemetry-javaagent.jar", "-XX:TieredStopAtLevel=1", "-jar", "orders.jar"]

FROM node:26-slim AS inventory
WORKDIR /app
COPY polyglot-saga/inventory/package.json .
RUN npm install --ignore-scripts --no-audit --no-fund
COPY --from=workers --chown=10001 node/worker.mjs ./
COPY --from=workers --chown=10001 node/pillion-worker ./pillion-worker
COPY --chown=10001 polyglot-saga/inventory/service.mjs ./
USER 10001
CMD ["node", "--require", "@opentelemetry/auto-instrumentations-node/register", "service.mjs"]

FROM python:3.15-slim AS payments
WORKDIR /app
COPY sql-saga/requirements.txt .
RUN pip install --no-cache-dir --requirement requirements.txt
COPY --from=workers --chown=10001 python/pillion_worker ./events
COPY --chown=10001 polyglot-saga/payments/service.py polyglot-saga/place_orders.py ./
USER 10001
CMD ["opentelemetry-instrument", "python", "service.py"]
