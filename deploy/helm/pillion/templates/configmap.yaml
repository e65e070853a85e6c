apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "pillion.name" . }}
  labels: {{- include "pillion.labels" . | nindent 4 }}
data:
  pillion.toml: | {{- include "pillion.configuration" . | trim | nindent 4 }}
