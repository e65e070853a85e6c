# One secured broker for several services, each with its own connector as a sidecar and three replicas. Clients use TLS
# and SCRAM, and each service and each connector is a user with its own ACLs. See docs/security.md.
#
# Replace the images `order` and `payment` with your services, and the ACLs of the Job with theirs. Then:
#
#   kubectl create secret generic order-database   --from-literal=url=postgresql://order:secret@order-db:5432/order
#   kubectl create secret generic payment-database --from-literal=url=postgresql://payment:secret@payment-db:5432/payment
#   kubectl create secret generic pillion-passwords $(for user in admin order order-connector payment payment-connector
#     do echo "--from-literal=$user=$(openssl rand -hex 24)"; done)
#   kubectl apply -f deploy/kubernetes/shared-broker.yaml
#
# To rotate a database password without restarting pillion, give it a URL without one, and add the key `pgpass` with
# `*:*:*:USER:PASSWORD` to the database's secret.
#
# The first four objects need cert-manager. Without it, remove them and create the secret pillion-broker-tls with
# tls.crt, tls.key and ca.crt. The broker picks up a renewed certificate without a restart.
#
# One of a service's three connectors holds the replication slot. The others are standbys, which report ready and take
# over when its pod fails. To use an Apache Kafka cluster, keep only the Job and the Deployments, and set
# PILLION_BOOTSTRAP and KAFKA_BOOTSTRAP_SERVERS to its address.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: pillion-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: pillion-ca
spec:
  isCA: true
  commonName: pillion-ca
  secretName: pillion-ca
  duration: 87600h
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Never }
  issuerRef: { name: pillion-self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: pillion-ca
spec:
  ca: { secretName: pillion-ca }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: pillion-broker
spec:
  commonName: pillion-broker
  dnsNames: [pillion-broker]
  secretName: pillion-broker-tls
  privateKey: { algorithm: ECDSA, size: 256 }
  issuerRef: { name: pillion-ca }
---
apiVersion: v1
kind: Service
metadata:
  name: pillion-broker
  labels: { app: pillion-broker }
spec:
  selector: { app: pillion-broker }
  ports:
    - { name: kafka, port: 9092, targetPort: kafka }
    - { name: metrics, port: 9181, targetPort: metrics }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pillion-broker
  labels: { app: pillion-broker }
spec:
  serviceName: pillion-broker
  replicas: 1
  selector:
    matchLabels: { app: pillion-broker }
  template:
    metadata:
      labels: { app: pillion-broker }
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: broker
          image: pillion:0.6.0
          args: [broker]
          # With this Secret, pillion takes backups, and a lost volume restores itself:
          #   kubectl create secret generic pillion-broker-backup --from-literal=PILLION_BACKUP_URL=s3://BUCKET/pillion-broker \
          #     --from-literal=PILLION_BACKUP_RESTORE=if-empty --from-literal=AWS_REGION=… \
          #     --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
          envFrom:
            - secretRef: { name: pillion-broker-backup, optional: true }
          # Settings are variables rather than flags, so that commands under `kubectl exec` have them too.
          env:
            - { name: PILLION_LOG_DIRS, value: "/var/lib/pillion" }
            # The broker advertises the Service's name, not the pod's.
            - { name: PILLION_LISTENERS, value: "SASL_SSL://0.0.0.0:9092=pillion-broker:9092" }
            # These name the listener, because ssl.keystore.location is also a setting of the commands' client.
            - { name: PILLION_LISTENER_NAME_SASL_SSL_SSL_KEYSTORE_LOCATION, value: "/etc/pillion-tls/tls.crt" }
            - { name: PILLION_LISTENER_NAME_SASL_SSL_SSL_KEYSTORE_KEY_LOCATION, value: "/etc/pillion-tls/tls.key" }
            - { name: PILLION_SASL_ENABLED_MECHANISMS, value: "SCRAM-SHA-512" }
            - { name: PILLION_AUTHORIZER_CLASS_NAME, value: "org.apache.kafka.metadata.authorizer.StandardAuthorizer" }
            - { name: PILLION_SUPER_USERS, value: "User:admin" }
            # Probes and Prometheus reach only health and metrics. Set PILLION_UI_METRICS_PUBLIC to true for the series that
            # name topics and groups, such as consumer lag. The web console needs a login, and stays on the pod's
            # loopback: kubectl port-forward pillion-broker-0 9180
            - { name: PILLION_UI_METRICS_LISTEN, value: "0.0.0.0:9181" }
            - { name: PILLION_UI_ALLOWED_HOSTS, value: "pillion-broker,*.svc,*.svc.cluster.local" }
            - name: ADMIN_PASSWORD
              valueFrom:
                secretKeyRef: { name: pillion-passwords, key: admin }
            - name: ORDER_PASSWORD
              valueFrom:
                secretKeyRef: { name: pillion-passwords, key: order }
            - name: ORDER_CONNECTOR_PASSWORD
              valueFrom:
                secretKeyRef: { name: pillion-passwords, key: order-connector }
            - name: PAYMENT_PASSWORD
              valueFrom:
                secretKeyRef: { name: pillion-passwords, key: payment }
            - name: PAYMENT_CONNECTOR_PASSWORD
              valueFrom:
                secretKeyRef: { name: pillion-passwords, key: payment-connector }
            # A changed password applies at the next start. A password must not contain a comma.
            - name: PILLION_SASL_SCRAM_USERS
              value: "admin=$(ADMIN_PASSWORD),order=$(ORDER_PASSWORD),order-connector=$(ORDER_CONNECTOR_PASSWORD),payment=$(PAYMENT_PASSWORD),payment-connector=$(PAYMENT_CONNECTOR_PASSWORD)"
            # Commands in this container log in as the administrator.
            - { name: PILLION_BOOTSTRAP, value: "pillion-broker:9092" }
            - { name: PILLION_SECURITY_PROTOCOL, value: "SASL_SSL" }
            - { name: PILLION_SSL_CA_LOCATION, value: "/etc/pillion-tls/ca.crt" }
            - { name: PILLION_SASL_MECHANISM, value: "SCRAM-SHA-512" }
            - { name: PILLION_SASL_USERNAME, value: "admin" }
            - { name: PILLION_SASL_PASSWORD, value: "$(ADMIN_PASSWORD)" }
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: metrics, containerPort: 9181 }
          # With a full volume the broker stays in its Service, so that consumers read and you can shorten the retention.
          startupProbe:
            httpGet: { path: "/readyz?part=broker&disk=any", port: metrics }
            periodSeconds: 1
            failureThreshold: 3600 # long enough for a restore
          readinessProbe:
            httpGet: { path: "/readyz?part=broker&disk=any", port: metrics }
            periodSeconds: 5
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: log, mountPath: /var/lib/pillion }
            - { name: tls, mountPath: /etc/pillion-tls, readOnly: true }
      volumes:
        - name: tls
          secret: { secretName: pillion-broker-tls, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: log
      spec:
        accessModes: [ReadWriteOnce]
        # For encryption at rest, set storageClassName to a class with encrypted volumes.
        resources:
          requests: { storage: 10Gi }
---
# Grants the ACLs, and can be repeated. Until it has run, the connectors retry. A connector reads its topic
# for a recovery, and the dead letters before it prunes.
apiVersion: batch/v1
kind: Job
metadata:
  name: pillion-acls
spec:
  ttlSecondsAfterFinished: 600
  template:
    spec:
      restartPolicy: OnFailure
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        # Add --system-id to keep connectors of different PostgreSQL servers out of each other's progress topics.
        - name: order-connector
          image: pillion:0.6.0
          args: [acl, grant, order-connector, --connector, --event-topic=outbox.event.order, --consume=outbox.event.order, --dead-letters=outbox.dead-letter, --retry, --timeout=2m]
          env: &admin
            - { name: PILLION_BOOTSTRAP, value: "pillion-broker:9092" }
            - { name: PILLION_SECURITY_PROTOCOL, value: "SASL_SSL" }
            - { name: PILLION_SSL_CA_LOCATION, value: "/etc/pillion-tls/ca.crt" }
            - { name: PILLION_SASL_MECHANISM, value: "SCRAM-SHA-512" }
            - { name: PILLION_SASL_USERNAME, value: "admin" }
            - name: PILLION_SASL_PASSWORD
              valueFrom:
                secretKeyRef: { name: pillion-passwords, key: admin }
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts: &ca
            - { name: ca, mountPath: /etc/pillion-tls, readOnly: true }
        - name: payment-connector
          image: pillion:0.6.0
          args: [acl, grant, payment-connector, --connector, --event-topic=outbox.event.payment, --consume=outbox.event.payment, --dead-letters=outbox.dead-letter, --retry, --timeout=2m]
          env: *admin
          securityContext: *restricted
          volumeMounts: *ca
        - name: order
          image: pillion:0.6.0
          args: [acl, grant, order, --consume=outbox.event.payment, --group=order, --retry, --timeout=2m]
          env: *admin
          securityContext: *restricted
          volumeMounts: *ca
        - name: payment
          image: pillion:0.6.0
          args: [acl, grant, payment, --consume=outbox.event.order, --group=payment, --retry, --timeout=2m]
          env: *admin
          securityContext: *restricted
          volumeMounts: *ca
      volumes:
        # Only the CA's certificate, not the broker's key.
        - name: ca
          secret: { secretName: pillion-broker-tls, items: [{ key: ca.crt, path: ca.crt }] }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: order
  labels: { app: order }
spec:
  replicas: 3
  selector:
    matchLabels: { app: order }
  template:
    metadata:
      labels: { app: order }
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      initContainers:
        - name: connector
          image: pillion:0.6.0
          restartPolicy: Always
          args: [cdc]
          env:
            - { name: PILLION_AUTO_INIT, value: "true" }
            - { name: PILLION_SLOT_NAME, value: "order" }
            # Published rows are deleted after a week.
            - { name: PILLION_OUTBOX_RETENTION_MS, value: "7d" }
            - { name: PILLION_UI_METRICS_LISTEN, value: "0.0.0.0:9181" }
            - { name: PILLION_UI_ALLOWED_HOSTS, value: "localhost" }
            - name: PILLION_POSTGRES
              valueFrom:
                secretKeyRef: { name: order-database, key: url }
            - { name: PGPASSFILE, value: /etc/pillion-postgres/pgpass }
            - { name: PILLION_BOOTSTRAP, value: "pillion-broker:9092" }
            - { name: PILLION_SECURITY_PROTOCOL, value: "SASL_SSL" }
            - { name: PILLION_SSL_CA_LOCATION, value: "/etc/pillion-tls/ca.crt" }
            - { name: PILLION_SASL_MECHANISM, value: "SCRAM-SHA-512" }
            - { name: PILLION_SASL_USERNAME, value: "order-connector" }
            - name: PILLION_SASL_PASSWORD
              valueFrom:
                secretKeyRef: { name: pillion-passwords, key: order-connector }
          ports:
            - { name: metrics, containerPort: 9181 }
          # The service starts once the slot keeps its events, even if the broker is down or the connector is paused.
          startupProbe:
            httpGet: { path: "/readyz?part=service", port: metrics }
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests: { cpu: 50m, memory: 24Mi }
            limits: { memory: 64Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            # TLS to PostgreSQL needs a temporary directory for a Unix socket.
            - { name: scratch, mountPath: /tmp }
            - { name: pgpass, mountPath: /etc/pillion-postgres, readOnly: true }
            - { name: ca, mountPath: /etc/pillion-tls, readOnly: true }
      volumes:
        - name: pgpass
          secret: { secretName: order-database, defaultMode: 0440 }
        - name: scratch
          emptyDir: {} # on disk, because resynchronizing a table sorts its keys here
        # Only the CA's certificate, not the broker's key.
        - name: ca
          secret: { secretName: pillion-broker-tls, items: [{ key: ca.crt, path: ca.crt }] }
      containers:
        - name: order
          image: order:1.0.0 # your service, which passes these variables to its Kafka client
          env:
            - name: DATABASE_URL
              valueFrom:
                secretKeyRef: { name: order-database, key: url }
            - { name: KAFKA_BOOTSTRAP_SERVERS, value: "pillion-broker:9092" }
            - { name: KAFKA_SECURITY_PROTOCOL, value: "SASL_SSL" }
            - { name: KAFKA_SSL_CA_LOCATION, value: "/etc/pillion-tls/ca.crt" }
            - { name: KAFKA_SASL_MECHANISM, value: "SCRAM-SHA-512" }
            - { name: KAFKA_SASL_USERNAME, value: "order" }
            - name: KAFKA_SASL_PASSWORD
              valueFrom:
                secretKeyRef: { name: pillion-passwords, key: order }
          ports:
            - { name: service, containerPort: 8080 }
          readinessProbe:
            httpGet: { path: /healthz, port: service }
            periodSeconds: 5
          resources:
            requests: { cpu: 50m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: ca, mountPath: /etc/pillion-tls, readOnly: true }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: payment
  labels: { app: payment }
spec:
  replicas: 3
  selector:
    matchLabels: { app: payment }
  template:
    metadata:
      labels: { app: payment }
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      initContainers:
        - name: connector
          image: pillion:0.6.0
          restartPolicy: Always
          args: [cdc]
          env:
            - { name: PILLION_AUTO_INIT, value: "true" }
            - { name: PILLION_SLOT_NAME, value: "payment" }
            # Published rows are deleted after a week.
            - { name: PILLION_OUTBOX_RETENTION_MS, value: "7d" }
            - { name: PILLION_UI_METRICS_LISTEN, value: "0.0.0.0:9181" }
            - { name: PILLION_UI_ALLOWED_HOSTS, value: "localhost" }
            - name: PILLION_POSTGRES
              valueFrom:
                secretKeyRef: { name: payment-database, key: url }
            - { name: PGPASSFILE, value: /etc/pillion-postgres/pgpass }
            - { name: PILLION_BOOTSTRAP, value: "pillion-broker:9092" }
            - { name: PILLION_SECURITY_PROTOCOL, value: "SASL_SSL" }
            - { name: PILLION_SSL_CA_LOCATION, value: "/etc/pillion-tls/ca.crt" }
            - { name: PILLION_SASL_MECHANISM, value: "SCRAM-SHA-512" }
            - { name: PILLION_SASL_USERNAME, value: "payment-connector" }
            - name: PILLION_SASL_PASSWORD
              valueFrom:
                secretKeyRef: { name: pillion-passwords, key: payment-connector }
          ports:
            - { name: metrics, containerPort: 9181 }
          # The service starts once the slot keeps its events, even if the broker is down or the connector is paused.
          startupProbe:
            httpGet: { path: "/readyz?part=service", port: metrics }
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests: { cpu: 50m, memory: 24Mi }
            limits: { memory: 64Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            # TLS to PostgreSQL needs a temporary directory for a Unix socket.
            - { name: scratch, mountPath: /tmp }
            - { name: pgpass, mountPath: /etc/pillion-postgres, readOnly: true }
            - { name: ca, mountPath: /etc/pillion-tls, readOnly: true }
      volumes:
        - name: pgpass
          secret: { secretName: payment-database, defaultMode: 0440 }
        - name: scratch
          emptyDir: {} # on disk, because resynchronizing a table sorts its keys here
        # Only the CA's certificate, not the broker's key.
        - name: ca
          secret: { secretName: pillion-broker-tls, items: [{ key: ca.crt, path: ca.crt }] }
      containers:
        - name: payment
          image: payment:1.0.0 # your service, which passes these variables to its Kafka client
          env:
            - name: DATABASE_URL
              valueFrom:
                secretKeyRef: { name: payment-database, key: url }
            - { name: KAFKA_BOOTSTRAP_SERVERS, value: "pillion-broker:9092" }
            - { name: KAFKA_SECURITY_PROTOCOL, value: "SASL_SSL" }
            - { name: KAFKA_SSL_CA_LOCATION, value: "/etc/pillion-tls/ca.crt" }
            - { name: KAFKA_SASL_MECHANISM, value: "SCRAM-SHA-512" }
            - { name: KAFKA_SASL_USERNAME, value: "payment" }
            - name: KAFKA_SASL_PASSWORD
              valueFrom:
                secretKeyRef: { name: pillion-passwords, key: payment }
          ports:
            - { name: service, containerPort: 8080 }
          readinessProbe:
            httpGet: { path: /healthz, port: service }
            periodSeconds: 5
          resources:
            requests: { cpu: 50m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: ca, mountPath: /etc/pillion-tls, readOnly: true }
