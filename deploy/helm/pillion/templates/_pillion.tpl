{{/* The name of the chart's objects: the release's, followed by -pillion unless it contains that word. */}}
{{- define "pillion.name" -}}
{{ .Release.Name }}{{ if not (contains "pillion" .Release.Name) }}-pillion{{ end }}
{{- end }}

{{- define "pillion.labels" -}}
app.kubernetes.io/name: pillion
app.kubernetes.io/instance: {{ .Release.Name | quote }}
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
{{- range $key, $value := .Values.settings }}
{{- $_ := set $settings $key $value }}
{{- end }}
{{- range $key, $value := $settings }}
{{- if not (kindIs "invalid" $value) }}
{{ toJson $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
