{{- /* `helm upgrade --reuse-values` does not add the defaults of values that are newer than the release. */}}
{{- $policy := .Values.networkPolicy | default dict }}
{{- if and .Values.cluster.secret (eq (include "pillion.hasNetworkPolicy" .) "true") }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "pillion.name" . }}
  labels: {{- include "pillion.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "pillion.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 9093 }]
      from:
        - podSelector:
            matchLabels: {{- include "pillion.labels" . | nindent 14 }}
        {{- with $policy.operators }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    # Every other port. The chart's own are listed by themselves, because some network plugins ignore endPort.
    - ports: [{ port: 9092 }, { port: 9181 }, { port: 1, endPort: 9091 }, { port: 9094, endPort: 65535 }]
      {{- with $policy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
