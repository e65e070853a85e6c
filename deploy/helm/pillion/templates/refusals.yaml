{{/* The checks that values.schema.json cannot make, or cannot explain. This file renders nothing. */}}
{{- $name := include "pillion.name" . }}
{{- $replicas := int .Values.replicas }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
{{- fail (printf "%s cannot name a StatefulSet and its Services. Choose a release name that starts with a letter, has no dots and is at most 44 characters long." $name) }}
{{- end }}

{{- if and (gt $replicas 1) (not .Values.cluster.secret) }}
{{- fail "A replica set needs a PostgreSQL database that decides which member leads. Set cluster.secret to the name of a Secret with its URL." }}
{{- end }}

{{- range $key, $value := .Values.settings }}
{{- if kindIs "map" $value }}
{{- fail (printf "settings.%s is a map. Write each setting as one dotted key; with --set, escape its dots: --set 'settings.num\\.partitions=6'." $key) }}
{{- else if regexMatch "(^|\\.)(postgres\\.url|cluster\\.postgres)$" $key }}
{{- fail (printf "settings would store %s in a ConfigMap. Put the URL in a Secret, and name that in cluster.secret or under connectors. For a project, use --set-file config=pillion.toml and envSecret." $key) }}
{{- else if has $key (list "node.id" "log.dirs" "listeners" "advertised.listeners" "ui.metrics.listen" "cluster.size" "cluster.listener" "cluster.advertised.listener") }}
{{- fail (printf "The chart manages %s. Remove it from settings." $key) }}
{{- end }}
{{- end }}

{{- /* `lookup` finds nothing under `helm template`, so only an installation or an upgrade makes the checks below. */}}
{{- $first := lookup "v1" "Pod" .Release.Namespace (printf "%s-0" $name) }}
{{- $isMember := eq (dig "metadata" "labels" "app.kubernetes.io/component" "" $first) "member" }}
{{- $isReady := false }}
{{- range dig "status" "containerStatuses" list $first }}
{{- $isReady = or $isReady (and (eq .name "pillion") .ready) }}
{{- end }}

{{- range dig "spec" "volumeClaimTemplates" list (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- $size := .spec.resources.requests.storage }}
{{- $growth := sub (include "pillion.bytes" $.Values.storage.size) (include "pillion.bytes" $size) }}
{{- if lt $growth 0 }}
{{- fail (printf "Kubernetes cannot shrink a volume. Set storage.size=%s." $size) }}
{{- else if gt $growth 0 }}
{{- $kubectl := printf "kubectl --namespace %s" $.Release.Namespace }}
{{- $claims := list }}
{{- range until $replicas }}
{{- $claims = append $claims (printf "data-%s-%d" $name .) }}
{{- end }}
{{- $grow := printf `%s patch pvc %s --patch '{"spec":{"resources":{"requests":{"storage":"%s"}}}}'` $kubectl (join " " $claims) $.Values.storage.size }}
{{- $detach := printf "%s delete statefulset %s --cascade=orphan" $kubectl $name }}
{{- fail (printf "storage.size was %s, and Kubernetes cannot change it in a StatefulSet. Run these commands, which keep the pods running, and then repeat the upgrade. See docs/deployment.md#grow-a-volume.\n  %s\n  %s" $size $grow $detach) }}
{{- end }}
{{- end }}

{{- /* The first member to start founds the set. If that were a new, empty pod, the set would refuse pod 0's data. */}}
{{- $firstVolume := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name) }}
{{- $secondVolume := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-1" $name) }}
{{- if and (gt $replicas 1) $firstVolume (not $secondVolume) (not (and $isMember $isReady)) }}
{{- fail (printf "%s-0 has a volume but is not a ready member yet, so a new pod could found the replica set without its data. Run this command with replicas=1 and --wait first, then raise replicas." $name) }}
{{- end }}

{{- if and $isMember $isReady (not .Values.cluster.secret) }}
{{- fail (printf "%s-0 is a member of a replica set, and its data directory cannot be opened otherwise. Keep cluster.secret." $name) }}
{{- end }}

{{- /* The controller restarts the pods from the highest ordinal down, and does not wait for lower ones. */}}
{{- if ne (toString .Values.updateStrategy) "OnDelete" }}
{{- $down := "" }}
{{- range $ordinal := until 3 }}
{{- $pod := printf "%s-%d" $name $ordinal }}
{{- $serves := false }}
{{- $found := lookup "v1" "Pod" $.Release.Namespace $pod }}
{{- range dig "status" "conditions" list $found }}
{{- $serves = or $serves (and (eq .type "Ready") (eq .status "True") (not $found.metadata.deletionTimestamp)) }}
{{- end }}
{{- if not $serves }}
{{- $down = $pod }}
{{- else if $down }}
{{- fail (printf "%s is not ready, and Kubernetes would restart %s first, which stops the replica set. Wait until it is ready. If this upgrade is its fix, add --set updateStrategy=OnDelete, delete that pod, and then upgrade with updateStrategy=RollingUpdate." $down $pod) }}
{{- end }}
{{- end }}
{{- end }}
