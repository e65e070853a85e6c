# The bootstrap address for clients. It leads to the ready pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "pillion.name" . }}
  labels: {{- include "pillion.labels" . | nindent 4 }}
spec:
  selector: {{- include "pillion.labels" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092, targetPort: kafka }
---
# The pods' own names, which they advertise. Members must reach each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "pillion.name" . }}-pods
  labels: {{- include "pillion.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "pillion.labels" . | nindent 4 }}
  ports:
    - { name: kafka, port: 9092, targetPort: kafka }
    - { name: metrics, port: 9181, targetPort: metrics }
