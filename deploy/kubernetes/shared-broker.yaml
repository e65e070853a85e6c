# One broker for several services, each with its own connector as a sidecar and three replicas.
#
#   kubectl create secret generic order-database   --from-literal=url=postgresql://order:secret@order-db:5432/order
#   kubectl create secret generic payment-database --from-literal=url=postgresql://payment:secret@payment-db:5432/payment
#   kubectl apply -f deploy/kubernetes/shared-broker.yaml
#
# One of a service's three connectors holds the replication slot. The others are standbys, which report ready and take
# over when its pod fails. To use an Apache Kafka cluster, remove the first two objects and set
# PILLION_BOOTSTRAP and KAFKA_BOOTSTRAP_SERVERS to its address.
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
          image: pillion:0.1.0
          args:
            - broker
            - --data-dir=/var/lib/pillion
            # The broker advertises the Service's name, not the pod's.
            - --listener=SERVICE://0.0.0.0:9092=pillion-broker:9092
            # Probes and Prometheus reach only health and metrics. The web console stays on the pod's loopback:
            # kubectl port-forward pillion-broker-0 9180
            - --set=ui.metrics.listen=0.0.0.0:9181
            - --set=ui.allowed.hosts=pillion-broker,*.svc,*.svc.cluster.local
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: metrics, containerPort: 9181 }
          startupProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 1
            failureThreshold: 120
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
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
  volumeClaimTemplates:
    - metadata:
        name: log
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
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
          image: pillion:0.1.0
          restartPolicy: Always
          args:
            - cdc
            - --auto-init
            - --slot=order
            - --set=on.failure=pause
            - --set=ui.metrics.listen=0.0.0.0:9181
            - --set=ui.allowed.hosts=localhost
          env:
            - name: PILLION_POSTGRES
              valueFrom:
                secretKeyRef: { name: order-database, key: url }
            - { name: PILLION_BOOTSTRAP, value: "pillion-broker:9092" }
          ports:
            - { name: metrics, containerPort: 9181 }
          # The service starts once the slot keeps its events, even if the broker is down or the connector is paused.
          startupProbe:
            httpGet: { path: "/readyz?part=outbox&allow=paused", port: metrics }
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
      volumes:
        - name: scratch
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
      containers:
        - name: order
          image: pillion-saga:0.1.0
          args: [order]
          env:
            - name: DATABASE_URL
              valueFrom:
                secretKeyRef: { name: order-database, key: url }
            - { name: KAFKA_BOOTSTRAP_SERVERS, value: "pillion-broker:9092" }
            - { name: HTTP_LISTEN, value: "0.0.0.0:8080" }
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
          image: pillion:0.1.0
          restartPolicy: Always
          args:
            - cdc
            - --auto-init
            - --slot=payment
            - --set=on.failure=pause
            - --set=ui.metrics.listen=0.0.0.0:9181
            - --set=ui.allowed.hosts=localhost
          env:
            - name: PILLION_POSTGRES
              valueFrom:
                secretKeyRef: { name: payment-database, key: url }
            - { name: PILLION_BOOTSTRAP, value: "pillion-broker:9092" }
          ports:
            - { name: metrics, containerPort: 9181 }
          # The service starts once the slot keeps its events, even if the broker is down or the connector is paused.
          startupProbe:
            httpGet: { path: "/readyz?part=outbox&allow=paused", port: metrics }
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
      volumes:
        - name: scratch
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
      containers:
        - name: payment
          image: pillion-saga:0.1.0
          args: [payment]
          env:
            - name: DATABASE_URL
              valueFrom:
                secretKeyRef: { name: payment-database, key: url }
            - { name: KAFKA_BOOTSTRAP_SERVERS, value: "pillion-broker:9092" }
            - { name: HTTP_LISTEN, value: "0.0.0.0:8080" }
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
