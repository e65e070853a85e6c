{{- if eq (include "pillion.generatesSecurity" .) "true" }}
{{- $name := include "pillion.name" . }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (printf "%s-security" $name) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-security
  labels: {{- include "pillion.labels" . | nindent 4 }}
  annotations:
    # The volumes outlast the release too, and their clients trust this CA.
    helm.sh/resource-policy: keep
type: Opaque
{{- if $installed }}
data: {{ toJson $installed.data }}
{{- else }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $pods := printf "*.%s-pods.%s.svc" $name .Release.Namespace }}
{{- $hosts := list $name $service (printf "%s.svc" $service) (printf "%s.svc.cluster.local" $service) $pods }}
{{- $authority := genCA (printf "%s CA" $service | trunc 64) 3650 }}
{{- $certificate := genSignedCert $name nil $hosts 3650 $authority }}
{{- $password := randAlphaNum 32 }}
data:
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  password: {{ b64enc $password }}
  users.txt: {{ printf "admin=%s\n" $password | b64enc }}
{{- end }}
{{- end }}
