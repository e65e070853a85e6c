{{/* The project's file, without a byte order mark and with Unix line ends. */}}
{{- define "pillion.project.text" -}}
{{ .Values.config | default "" | trimPrefix "\ufeff" | replace "\r\n" "\n" | replace "\r" "\n" }}
{{- end }}

{{/* The file's settings, as a JSON object with dotted keys. */}}
{{- define "pillion.project.settings" -}}
{{- $settings := dict }}
{{- if .Values.config }}
{{- if semverCompare "<3.17-0" .Capabilities.HelmVersion.Version }}
{{- fail "The value config needs Helm 3.17 or later." }}
{{- end }}
{{- /* A direct call of fromToml would break the chart for Helm before 3.17, even without a file. */}}
{{- $table := tpl `{{ include "pillion.project.text" . | fromToml | toJson }}` . | fromJson }}
{{- with $table.Error }}
{{- /* The parser's message may quote a password. */}}
{{- fail (printf "config is not valid TOML in UTF-8, at %s. Pass the file with --set-file config=pillion.toml, and check it with `pillion config check`. Helm may read only TOML 1.0, so keep each { … } on one line." (regexFind "line [0-9]+" . | default "its start")) }}
{{- end }}
{{- include "pillion.project.flatten" (dict "table" $table "prefix" "" "into" $settings) }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{- define "pillion.project.flatten" -}}
{{- range $key, $value := .table }}
{{- if kindIs "map" $value }}
{{- include "pillion.project.flatten" (dict "table" $value "prefix" (print $.prefix $key ".") "into" $.into) }}
{{- else }}
{{- $_ := set $.into (print $.prefix $key) $value }}
{{- end }}
{{- end }}
{{- end }}
