# Sets every value of the chart except `config`, for a replica set with TLS and SCRAM.
replicas: 3
image: { repository: registry.example.com/pillion, tag: "0.6.0" }
imagePullSecrets: [{ name: registry }]
cluster: { secret: databases, key: pillion }
connectors:
  order: { secret: databases, key: order }
  payment: { secret: payment-database }
settings:
  auto.init: true
  on.error: dead-letter
  log.retention.bytes: 1073741824
  listener.security.protocol.map: CLIENT:SASL_SSL
  sasl.enabled.mechanisms: [SCRAM-SHA-512]
  ssl.keystore.location: /etc/pillion-tls/tls.crt
  ssl.keystore.key.location: /etc/pillion-tls/tls.key
  ssl.truststore.location: /etc/pillion-tls/ca.crt
env:
  - name: PILLION_SASL_SCRAM_USERS
    valueFrom:
      secretKeyRef: { name: pillion-users, key: users }
envSecret: shop
tlsSecret: pillion-tls
backup: { url: /var/backups/pillion/shop, secret: bucket, claim: backups, restore: if-empty }
serviceAccountName: pillion
storage: { size: 20Gi, className: encrypted }
resources:
  limits: { memory: 256Mi }
antiAffinity: preferred
zoneSpread: required
updateStrategy: OnDelete
admissionPolicy: false # needs Kubernetes 1.30; updates.py tests it
networkPolicy:
  enabled: true
  operators: [{ podSelector: { matchLabels: { app: toolbox } } }]
  clients: [{ namespaceSelector: { matchLabels: { team: shop } } }]
nodeSelector: { kubernetes.io/os: linux }
tolerations: [{ key: dedicated, operator: Exists }]
podAnnotations: { team: platform }
