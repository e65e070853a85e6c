# 1, or 2 or 3 for a replica set, which needs cluster.secret. docs/deployment.md explains how to change the number.
replicas: 1

image:
  repository: pillion
  tag: "" # the chart's appVersion by default
imagePullSecrets: []

# The text of a project's file, which the pods then run: --set-file config=pillion.toml. It needs Helm 3.17. The file is
# stored in a ConfigMap, so the chart refuses one with a password. `settings`, `connectors` and `backup` add to it.
config: null
# An existing Secret whose keys become environment variables, such as the file's ORDERS_DATABASE_URL and BACKUP_URL.
envSecret: ""

# An existing Secret with the URL of the PostgreSQL database that decides which member leads. It turns the pods into
# members of a replica set, whose data directories cannot be opened without it.
cluster:
  secret: ""
  key: url

# The connectors by name, each with an existing Secret that has the URL of its database. They run on the leader.
#   order: { secret: order-database, key: url }
connectors: {}

# Whether the chart generates a CA, a certificate and the super user `admin` into the Secret NAME-security, and requires
# TLS and a login of every client. It is true for a new release, unless `settings` has listener.security.protocol.map.
# Tools that only render the chart would generate other keys each time, so use `tlsSecret`, `env` and `settings` with them.
generateSecurity: null
# Any setting of docs/configuration.md. They are stored in a ConfigMap, so pass passwords through `env`.
#   num.partitions: 6
#   connector.order.auto.init: true
#   listener.security.protocol.map: CLIENT:SASL_SSL
#   outbox.retention.ms: 7d
settings: {}

# More environment variables, in Kubernetes' format, such as PILLION_SASL_SCRAM_USERS or OTEL_EXPORTER_OTLP_ENDPOINT.
env: []

# An existing Secret whose key `pgpass` has lines of HOST:PORT:DATABASE:USER:PASSWORD, for database URLs without a
# password. Unlike a password in a URL, these can be rotated without a restart.
passwordSecret: ""

# An existing Secret to mount at /etc/pillion-tls, for the ssl.* settings.
tlsSecret: ""

# Backups are taken if `url` or `claim` is set. Give each release its own.
backup:
  url: "" # such as s3://bucket/shop?region=eu-west-1
  secret: "" # an existing Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
  claim: "" # an existing PersistentVolumeClaim instead of a bucket; ReadWriteMany for a replica set
  restore: if-empty # or never; a single node restores a lost volume, and a member copies from its peers
# An existing ServiceAccount, such as one with a role for the bucket.
serviceAccountName: ""

# Each pod's volume. The class cannot change after the installation. To raise the size, see docs/deployment.md#grow-a-volume.
storage:
  size: 10Gi
  className: "" # the cluster's default

# The broker derives its memory budget from the limit.
resources:
  requests: { cpu: 100m, memory: 64Mi }
  limits: { memory: 64Mi }

# `required` puts each member on its own Kubernetes node. `preferred` lets them share one, as in a test cluster.
antiAffinity: required
# `preferred` spreads the members over zones where it can. `required` leaves a pod pending rather than spread them
# unevenly, and needs the label topology.kubernetes.io/zone on the Kubernetes nodes.
zoneSpread: preferred
nodeSelector: {}
tolerations: []

# `RollingUpdate` restarts the pods one at a time. With `OnDelete`, a pod is updated only when you delete it.
updateStrategy: RollingUpdate
# Makes the API server hold a rolling update whenever another member is not ready. It needs Kubernetes 1.30, and
# permission to create a ValidatingAdmissionPolicy and its binding, which belong to no namespace.
admissionPolicy: false

# A replica set's NetworkPolicy. The lists hold NetworkPolicy peers, such as { podSelector: { matchLabels: { app: a } } }.
networkPolicy:
  enabled: null # true for a new release, or if a list below is set; otherwise an upgrade changes nothing
  operators: [] # may reach the peer port, besides the members
  clients: [] # may reach the other ports, including the metrics; everyone by default

podAnnotations:
  prometheus.io/scrape: "true"
  prometheus.io/port: "9181"
