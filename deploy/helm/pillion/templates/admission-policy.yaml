{{- /*
With podManagementPolicy: Parallel, the StatefulSet controller waits only for pods with a higher ordinal, unless the
feature gate MaxUnavailableStatefulSet is on. It deletes pods without evicting them, so no disruption budget applies.
It counts the ready pods in the StatefulSet's status, and retries a deletion that this policy refuses.
*/}}
{{- if and .Values.admissionPolicy (gt (int .Values.replicas) 1) }}
{{- $name := include "pillion.name" . }}
{{- $policy := printf "%s.%s" $name .Release.Namespace }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{- include "pillion.labels" . | nindent 4 }}
spec:
  paramKind: { apiVersion: apps/v1, kind: StatefulSet }
  matchConstraints:
    namespaceSelector:
      matchLabels: { kubernetes.io/metadata.name: {{ quote .Release.Namespace }} }
    objectSelector:
      matchLabels: {{- include "pillion.labels" . | nindent 8 }}
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE] }
  matchConditions:
    - name: by-the-controller
      expression: >-
        request.userInfo.username in
        ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
    - name: of-a-ready-pod
      expression: oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
  validations:
    - expression: params.status.?readyReplicas.orValue(0) >= params.spec.replicas
      message: Another member is not ready, so the update waits. If the update is its fix, delete its pod.
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels: {{- include "pillion.labels" . | nindent 4 }}
spec:
  policyName: {{ $policy }}
  paramRef: { name: {{ $name }}, namespace: {{ quote .Release.Namespace }}, parameterNotFoundAction: Allow }
  validationActions: [Deny]
{{- end }}
