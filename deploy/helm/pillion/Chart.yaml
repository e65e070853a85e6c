apiVersion: v2
name: pillion
description: A Kafka-compatible broker with a PostgreSQL outbox connector, as one node or a replica set
type: application
version: 0.6.0
appVersion: 0.6.0
# A pod takes its node.id from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.29.0-0"
