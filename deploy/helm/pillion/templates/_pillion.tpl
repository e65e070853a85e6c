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
The StatefulSet is deleted to grow its volumes, so the ConfigMap records the choice too, except in release 0.3.0.
*/}}
{{- define "pillion.hasNetworkPolicy" -}}
{{- $policy := .Values.networkPolicy | default dict }}
{{- if kindIs "bool" $policy.enabled }}
{{- $policy.enabled }}
{{- else if or $policy.operators $policy.clients }}
{{- true }}
{{- else }}
{{- $name := include "pillion.name" . }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $installed := $statefulSet | default (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
{{- $choice := dig "metadata" "annotations" "pillion/network-policy" "" $installed }}
{{- if not $installed }}
{{- true }}
{{- else if or $statefulSet $choice }}
{{- eq $choice "true" }}
{{- else }}
{{- not (empty (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace $name)) }}
{{- end }}
{{- end }}
{{- end }}

{{/*
"true" or "false". An upgrade keeps what the release has. One that was open must choose, so that its clients are not locked out.
*/}}
{{- define "pillion.generatesSecurity" -}}
{{- $key := "listener.security.protocol.map" }}
{{- $hasOwn := or (hasKey (.Values.settings | default dict) $key) (hasKey (include "pillion.project.settings" . | fromJson) $key) }}
{{- range .Values.env }}
{{- $hasOwn = or $hasOwn (eq (toString .name) "PILLION_LISTENER_SECURITY_PROTOCOL_MAP") }}
{{- end }}
{{- $name := include "pillion.name" . }}
{{- if kindIs "bool" .Values.generateSecurity }}
{{- if and .Values.generateSecurity $hasOwn }}
{{- fail "generateSecurity=true chooses the listener's protocol, so remove listener.security.protocol.map" }}
{{- end }}
{{- .Values.generateSecurity }}
{{- else if $hasOwn }}
{{- false }}
{{- else if and (lookup "v1" "ConfigMap" .Release.Namespace $name) (not (lookup "v1" "Secret" .Release.Namespace (printf "%s-security" $name))) }}
{{- fail "This release has no logins, and the chart now requires them by default. To keep it open, set settings.listener\\.security\\.protocol\\.map=CLIENT:PLAINTEXT. To require TLS and logins, which every client then needs, set generateSecurity=true" }}
{{- else }}
{{- true }}
{{- end }}
{{- end }}

{{/*
The configuration file. cluster.size stays at 3 whatever the number of replicas: a leader with a lower one would refuse
the new pod, and the rolling update would wait for that pod before it gave the leader the new value.
The project's file comes last, because keys after it would belong to its last section.
*/}}
{{- define "pillion.configuration" -}}
{{- $name := include "pillion.name" . }}
{{- $settings := dict "ui.allowed.hosts" (printf "%s,*.svc,*.svc.cluster.local" $name) }}
{{- if .Values.cluster.secret }}
{{- $_ := set $settings "cluster.name" (printf "%s.%s" .Release.Namespace $name | trunc 63) }}
{{- $_ := set $settings "min.insync.replicas" (ternary 2 1 (eq (int .Values.replicas) 3)) }}
{{- end }}
{{- if eq (include "pillion.generatesSecurity" .) "true" }}
{{- $_ := set $settings "listener.security.protocol.map" "CLIENT:SASL_SSL" }}
{{- $_ := set $settings "listener.name.client.ssl.keystore.location" "/etc/pillion-security/tls.crt" }}
{{- $_ := set $settings "listener.name.client.ssl.keystore.key.location" "/etc/pillion-security/tls.key" }}
{{- $_ := set $settings "listener.name.client.ssl.truststore.location" "/etc/pillion-security/ca.crt" }}
{{- $_ := set $settings "sasl.enabled.mechanisms" "SCRAM-SHA-512,SCRAM-SHA-256" }}
{{- $_ := set $settings "sasl.scram.users.file" "/etc/pillion-security/users.txt" }}
{{- $_ := set $settings "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" }}
{{- $_ := set $settings "super.users" "User:admin" }}
{{- $_ := set $settings "ui.metrics.public" true }}
{{- end }}
{{- $backup := .Values.backup | default dict }}
{{- $file := include "pillion.project.settings" . | fromJson }}
{{- if or $backup.url $backup.claim (hasKey $file "backup.url") }}
{{- $_ := set $settings "backup.url" ($backup.url | default "/var/backups/pillion") }}
{{- $_ := set $settings "backup.restore" ($backup.restore | default "if-empty") }}
{{- end }}
{{- range $key, $value := .Values.settings }}
{{- $_ := set $settings $key $value }}
{{- end }}
{{- range $key, $value := $settings }}
{{- if not (or (kindIs "invalid" $value) (hasKey $file $key)) }}
{{ toJson $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- if .Values.config }}

{{ include "pillion.project.text" . }}
{{- end }}
{{- end }}

{{/* The bytes of a quantity such as 1.5Gi, which Kubernetes stores as 1536Mi. */}}
{{- define "pillion.bytes" -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 }}
{{- $unit := regexFind "[A-Za-z]*$" . }}
{{- mulf (trimSuffix $unit .) (get $units $unit | default 1) | int64 }}
{{- end }}
