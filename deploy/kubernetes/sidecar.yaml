# Pillion as a sidecar: the broker, the connector and one volume in the service's pod. Only consumers in the same pod
# can reach the broker. `shared-broker.yaml` has one broker for several pods.
#
#   kubectl create secret generic order-database --from-literal=url=postgresql://order:secret@order-db:5432/order
#   kubectl create secret generic order-kafka --from-literal=password="$(openssl rand -hex 24)"
#   kubectl apply -f deploy/kubernetes/sidecar.yaml
#
# With only `url`, its role needs REPLICATION. To keep that right from the service, add the key `replication-url` with a
# login that has nothing else.
#
# To rotate a database password without restarting pillion, give it a URL without one, and add the key `pgpass` with
# `*:*:*:USER:PASSWORD` to the database's secret.
#
# It is a native sidecar (an init container with restartPolicy Always, Kubernetes 1.29 or later): it starts before the
# service, stops after it, and is restarted independently. The service may start before the broker, so its Kafka client
# must retry.
# PostgreSQL must run with wal_level=logical, track_commit_timestamp=on and a max_slot_wal_keep_size that fits its disk.
# `pillion doctor` checks the rest of the setup.
#
# Keep one replica, because the volume holds one broker's log. In any further pod, pillion only responds to probes, so it
# cannot take the slot or the backups over. Pod 0 publishes that pod's events, but that pod's Kafka clients have no broker.
apiVersion: v1
kind: Service
metadata:
  name: order
  labels: { app: order }
spec:
  # The pod is not ready while pillion's container restarts, but the service still works.
  publishNotReadyAddresses: true
  selector: { app: order }
  ports:
    - { name: http, port: 8080, targetPort: http }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: order
  labels: { app: order }
spec:
  serviceName: order
  replicas: 1
  selector:
    matchLabels: { app: order }
  template:
    metadata:
      labels: { app: order }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9181"
        prometheus.io/path: /metrics
    spec:
      # Long enough for the service and then the broker to shut down, so that the next start needs no recovery.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      initContainers:
        - name: pillion
          image: pillion:0.6.0
          restartPolicy: Always
          args: [run]
          # With this Secret, pillion takes backups, and a lost volume restores itself:
          #   kubectl create secret generic order-backup --from-literal=PILLION_BACKUP_URL=s3://BUCKET/order \
          #     --from-literal=PILLION_BACKUP_RESTORE=if-empty --from-literal=AWS_REGION=… \
          #     --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
          envFrom:
            - secretRef: { name: order-backup, optional: true }
          # Settings are variables rather than flags, so that commands under `kubectl exec` have them too.
          env:
            - { name: PILLION_LOG_DIRS, value: "/var/lib/pillion" }
            # The service's Kafka client logs in as `order`, which may do everything.
            - { name: PILLION_LISTEN, value: "SASL_PLAINTEXT://127.0.0.1:9092" }
            - { name: PILLION_SASL_ENABLED_MECHANISMS, value: "PLAIN" }
            - name: ORDER_PASSWORD
              valueFrom:
                secretKeyRef: { name: order-kafka, key: password }
            - name: PILLION_LISTENER_NAME_SASL_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG
              value: 'org.apache.kafka.common.security.plain.PlainLoginModule required user_order="$(ORDER_PASSWORD)";'
            # Creates the table, publication and slot. If the role lacks the privileges, run `pillion outbox init` once.
            - { name: PILLION_AUTO_INIT, value: "true" }
            # Published rows are deleted after a week.
            - { name: PILLION_OUTBOX_RETENTION_MS, value: "7d" }
            # Probes and Prometheus reach only health and metrics, by the pod's IP address. The web console shows records,
            # so it stays on the pod's loopback: kubectl port-forward order-0 9180, and for a link that logs you in,
            # kubectl exec order-0 -c pillion -- pillion console
            - { name: PILLION_UI_METRICS_PUBLIC, value: "true" }
            - { name: PILLION_UI_METRICS_LISTEN, value: "0.0.0.0:9181" }
            - { name: PILLION_UI_ALLOWED_HOSTS, value: "localhost" }
            # Only pod 0 runs a broker. If its start fails, pillion responds to the startup probe before it exits.
            - name: PILLION_SIDECAR_ORDINAL
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - name: PILLION_POSTGRES
              valueFrom:
                secretKeyRef: { name: order-database, key: url }
            - name: PILLION_POSTGRES_REPLICATION_URL
              valueFrom:
                secretKeyRef: { name: order-database, key: replication-url, optional: true }
            - { name: PGPASSFILE, value: /etc/pillion-postgres/pgpass }
            - { name: OTEL_EXPORTER_OTLP_ENDPOINT, value: "http://otel-collector.observability:4317" }
          ports:
            - { name: pillion-metrics, containerPort: 9181 }
          # The service starts once PostgreSQL keeps its events, even with a full volume, a failed connector or a waiting
          # restore. Those raise alerts. There is no readiness probe, because it would apply to the whole pod.
          startupProbe:
            httpGet: { path: "/readyz?part=service", port: pillion-metrics }
            periodSeconds: 1
            failureThreshold: 3600
          livenessProbe:
            httpGet: { path: /healthz, port: pillion-metrics }
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests: { cpu: 50m, memory: 32Mi }
            limits: { memory: 64Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: pillion, mountPath: /var/lib/pillion }
            # TLS to PostgreSQL needs a temporary directory for a Unix socket.
            - { name: scratch, mountPath: /tmp }
            - { name: pgpass, mountPath: /etc/pillion-postgres, readOnly: true }
      containers:
        - name: order
          image: pillion-saga:0.6.0
          args: [order]
          env:
            - name: DATABASE_URL
              valueFrom:
                secretKeyRef: { name: order-database, key: url }
            - { name: KAFKA_BOOTSTRAP_SERVERS, value: "127.0.0.1:9092" }
            - { name: KAFKA_SECURITY_PROTOCOL, value: "SASL_PLAINTEXT" }
            - { name: KAFKA_SASL_MECHANISM, value: "PLAIN" }
            - { name: KAFKA_SASL_USERNAME, value: "order" }
            - name: KAFKA_SASL_PASSWORD
              valueFrom:
                secretKeyRef: { name: order-kafka, key: password }
            - { name: HTTP_LISTEN, value: "0.0.0.0:8080" }
            - { name: OTEL_EXPORTER_OTLP_ENDPOINT, value: "http://otel-collector.observability:4317" }
          ports:
            - { name: http, containerPort: 8080 }
          readinessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 5
          resources:
            requests: { cpu: 50m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
      volumes:
        - name: pgpass
          secret: { secretName: order-database, defaultMode: 0440 }
        - name: scratch
          emptyDir: {} # on disk, because resynchronizing a table sorts its keys here
  volumeClaimTemplates:
    - metadata:
        name: pillion
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 2Gi }
