{{/* The checks of the project's file in `config`. This file renders nothing. */}}
{{- $file := include "pillion.project.settings" . | fromJson }}
{{- $backup := .Values.backup | default dict }}
{{- $variable := `\$\{env:[^}]*\}` }}
{{- $useSecret := "Write ${env:NAME} instead, and add NAME to the Secret that envSecret names." }}

{{- if and (kindIs "string" .Values.config) (not $file) }}
{{- fail "config has no settings. Pass the file of `pillion init` with --set-file config=pillion.toml." }}
{{- end }}

{{- /* Comments are stored too, so this reads the text. */}}
{{- $password := `(?i)://[^\s:/"']*:[^\s@"]+@|(password|[._]secret)\s*=\s*\\?["']?[^\s"'&;\\]|PRIVATE KEY-----` }}
{{- range $index, $line := include "pillion.project.text" . | splitList "\n" }}
{{- if regexMatch $password (regexReplaceAll $variable $line "") }}
{{- fail (printf "Line %d of config has a password or a private key. The file is stored in a ConfigMap, with its comments. %s" (add1 $index) $useSecret) }}
{{- end }}
{{- end }}

{{- range $key, $value := $file }}
{{- $text := ternary (join "," $value) (toString $value) (kindIs "slice" $value) }}
{{- $literal := regexReplaceAll $variable $text "" }}
{{- $isSecret := and $literal (regexMatch `(password|passphrase|secret|ssl\.key\.pem|keystore\.key)$` $key) }}
{{- $hasLogins := and (regexMatch `(scram\.users|user\.info)$` $key) (regexMatch `[=:]\s*[^,\s]` $literal) }}
{{- $hasJaasUsers := and (hasSuffix "jaas.config" $key) (regexMatch `user_\S+\s*=\s*"?[^"\s;]` $literal) }}
{{- if or $isSecret $hasLogins $hasJaasUsers }}
{{- fail (printf "%s in config would be stored in a ConfigMap. %s" $key $useSecret) }}
{{- end }}

{{- /* The pod's variables replace log.dirs, node.id and ui.metrics.listen. Replacing a listener could turn its TLS off. */}}
{{- if has $key (list "listeners" "advertised.listeners" "cluster.size" "cluster.listener" "cluster.advertised.listener") }}
{{- fail (printf "The chart manages %s. Remove it from the file in config." $key) }}
{{- else if eq $key "cluster.postgres" }}
{{- fail "The chart manages cluster.postgres. Remove it from the file in config. Set cluster.secret and cluster.key to a Secret and its key with that URL." }}
{{- else if and (eq $key "backup.url") $backup.claim (not (hasPrefix "/var/backups/pillion" $text)) }}
{{- fail "backup.claim is mounted at /var/backups/pillion, but the file in config has another backup.url. Remove the file's backup line to use the claim." }}
{{- end }}
{{- end }}

{{- range $name, $_ := .Values.connectors }}
{{- if hasKey $file (printf "connector.%s.postgres.url" $name) }}
{{- fail (printf "Connector %s has a database both in config and in connectors. Remove one of them." $name) }}
{{- end }}
{{- end }}

{{- /* The file takes precedence over a value that equals the chart's default. Any other value must agree with it. */}}
{{- $defaults := dict "backup.url" "" "backup.restore" "if-empty" }}
{{- range $values := list .Values.settings (dict "backup.url" $backup.url "backup.restore" $backup.restore) }}
{{- range $key, $value := $values }}
{{- $isDefault := or (kindIs "invalid" $value) (eq (toString $value) (get $defaults $key)) }}
{{- if and (hasKey $file $key) (not $isDefault) (ne (toJson $value) (toJson (get $file $key))) }}
{{- fail (printf "%s differs between the file in config and the chart's values. Remove one of them." $key) }}
{{- end }}
{{- end }}
{{- end }}
