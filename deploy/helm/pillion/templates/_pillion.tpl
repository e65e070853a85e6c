{{/* The name of the chart's objects: the release's, followed by -pillion unless it contains that word. */}}
{{- define "pillion.name" -}}
{{ .Release.Name }}{{ if not (contains "pillion" .Release.Name) }}-pillion{{ end }}
{{- end }}

{{- define "pillion.labels" -}}
app.kubernetes.io/name: pillion
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/*
"true" or "false". By default a new release has a NetworkPolicy, and an upgrade keeps the choice that the StatefulSet's
annotation records. Adding a policy could block an operator, or admit clients that the user's own policies refuse.
*/}}
{{- define "pillion.hasNetworkPolicy" -}}
{{- $policy := .Values.networkPolicy | default dict }}
{{- if kindIs "bool" $policy.enabled }}
{{- $policy.enabled }}
{{- else if or $policy.operators $policy.clients }}
{{- true }}
{{- else }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "pillion.name" .) }}
{{- or (empty $installed) (eq (dig "metadata" "annotations" "pillion/network-policy" "" $installed) "true") }}
{{- end }}
{{- end }}

{{/*
The configuration file. cluster.size stays at 3 whatever the number of replicas: a leader with a lower one would refuse
the new pod, and the rolling update would wait for that pod before it gave the leader the new value.
*/}}
{{- define "pillion.configuration" -}}
{{- $name := include "pillion.name" . }}
{{- $settings := dict "ui.allowed.hosts" (printf "%s,*.svc,*.svc.cluster.local" $name) }}
{{- if .Values.cluster.secret }}
{{- $_ := set $settings "cluster.name" (printf "%s.%s" .Release.Namespace $name | trunc 63) }}
{{- $_ := set $settings "min.insync.replicas" (ternary 2 1 (eq (int .Values.replicas) 3)) }}
{{- end }}
{{- $backup := .Values.backup | default dict }}
{{- if or $backup.url $backup.claim }}
{{- $_ := set $settings "backup.url" ($backup.url | default "/var/backups/pillion") }}
{{- $_ := set $settings "backup.restore" ($backup.restore | default "if-empty") }}
{{- end }}
{{- range $key, $value := .Values.settings }}
{{- $_ := set $settings $key $value }}
{{- end }}
{{- range $key, $value := $settings }}
{{- if not (kindIs "invalid" $value) }}
{{ toJson $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
