{{- $name := include "pillion.name" . }}
{{- $host := printf "$(POD_NAME).%s-pods.%s.svc" $name .Release.Namespace }}
{{- $backup := .Values.backup | default dict }}
{{- $generatesSecurity := eq (include "pillion.generatesSecurity" .) "true" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "pillion.labels" . | nindent 4 }}
  annotations:
    pillion/network-policy: {{ include "pillion.hasNetworkPolicy" . | quote }}
spec:
  serviceName: {{ $name }}-pods
  replicas: {{ .Values.replicas }}
  # After a full stop, no member becomes ready on its own.
  podManagementPolicy: Parallel
  {{- if eq (toString .Values.updateStrategy) "OnDelete" }}
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  {{- else }}
  # With a partition, a deleted pod returns with the newest template. maxUnavailable is 1 by default.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  {{- end }}
  selector:
    matchLabels: {{- include "pillion.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "pillion.labels" . | nindent 8 }}
        app.kubernetes.io/component: {{ if .Values.cluster.secret }}member{{ else }}single-node{{ end }}
      annotations:
        # Restarts the pods when the settings change.
        checksum/configuration: {{ include "pillion.configuration" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      # Kubernetes' variables for Services would start with PILLION_, as settings do.
      enableServiceLinks: false
      # Long enough to hand over and close the logs, so that the next start needs no recovery.
      terminationGracePeriodSeconds: 30
      imagePullSecrets: {{ toJson (.Values.imagePullSecrets | default list) }}
      nodeSelector: {{ toJson (.Values.nodeSelector | default dict) }}
      tolerations: {{ toJson (.Values.tolerations | default list) }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "pillion.labels" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "pillion.labels" . | nindent 20 }}
          {{- end }}
      {{- if .Values.cluster.secret }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ if eq (toString .Values.zoneSpread) "required" }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
          labelSelector:
            matchLabels: {{- include "pillion.labels" . | nindent 14 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: pillion
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          args: [{{ if or .Values.config .Values.connectors }}run{{ else }}broker{{ end }}]
          # Variables rather than flags, so that `kubectl exec POD -- pillion cluster status` has the same settings.
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: PILLION_NODE_ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - { name: PILLION_CONFIG, value: /etc/pillion/pillion.toml }
            - { name: PILLION_LOG_DIRS, value: /var/lib/pillion }
            - { name: PILLION_LISTENERS, value: "CLIENT://0.0.0.0:9092={{ $host }}:9092" }
            # Only health checks and metrics. The web console shows records, so it stays on the pod's loopback.
            - { name: PILLION_UI_METRICS_LISTEN, value: "0.0.0.0:9181" }
            {{- if .Values.cluster.secret }}
            - { name: PILLION_CLUSTER_LISTENER, value: "0.0.0.0:9093" }
            - { name: PILLION_CLUSTER_ADVERTISED_LISTENER, value: "{{ $host }}:9093" }
            - name: PILLION_CLUSTER
              valueFrom:
                secretKeyRef: { name: {{ quote .Values.cluster.secret }}, key: {{ quote .Values.cluster.key }} }
            {{- end }}
            {{- range $connector, $url := .Values.connectors }}
            - name: PILLION_CONNECTOR_{{ upper $connector }}_POSTGRES_URL
              valueFrom:
                secretKeyRef: { name: {{ quote $url.secret }}, key: {{ $url.key | default "url" | quote }} }
            {{- end }}
            {{- if .Values.passwordSecret }}
            - { name: PGPASSFILE, value: /etc/pillion-postgres/pgpass }
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with list .Values.envSecret $backup.secret | compact | uniq }}
          envFrom:
            {{- range . }}
            - secretRef: { name: {{ quote . }} }
            {{- end }}
          {{- end }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: metrics, containerPort: 9181 }
            {{- if .Values.cluster.secret }}
            - { name: cluster, containerPort: 9093 }
            {{- end }}
          # A member is ready once it has reached PostgreSQL, is in sync, and its peers can reach it. That paces a rolling
          # update. A failed connector or a full volume raises an alert instead.
          readinessProbe:
            httpGet: { path: "/readyz?part=broker&disk=any", port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
          # No probe restarts a pod for being unready, because copying the leader's logs can take any time.
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{ toJson (.Values.resources | default dict) }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/pillion }
            - { name: configuration, mountPath: /etc/pillion, readOnly: true }
            # TLS to PostgreSQL needs a temporary directory for a Unix socket.
            - { name: scratch, mountPath: /tmp }
            {{- if .Values.passwordSecret }}
            - { name: pgpass, mountPath: /etc/pillion-postgres, readOnly: true }
            {{- end }}
            {{- if .Values.tlsSecret }}
            - { name: tls, mountPath: /etc/pillion-tls, readOnly: true }
            {{- end }}
            {{- if $generatesSecurity }}
            - { name: security, mountPath: /etc/pillion-security, readOnly: true }
            {{- end }}
            {{- if $backup.claim }}
            - { name: backups, mountPath: /var/backups/pillion }
            {{- end }}
      volumes:
        {{- with $backup.claim }}
        - name: backups
          persistentVolumeClaim: { claimName: {{ quote . }} }
        {{- end }}
        - name: configuration
          configMap: { name: {{ $name }} }
        - name: scratch
          emptyDir: {} # on disk, because resynchronizing a table sorts its keys here
        {{- with .Values.passwordSecret }}
        - name: pgpass
          secret: { secretName: {{ quote . }}, defaultMode: 0440, items: [{ key: pgpass, path: pgpass }] }
        {{- end }}
        {{- with .Values.tlsSecret }}
        - name: tls
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
        {{- if $generatesSecurity }}
        - name: security
          secret: { secretName: {{ $name }}-security, defaultMode: 0440 }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.storage.size }} }
