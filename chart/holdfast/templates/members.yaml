{{- $name := include "holdfast.name" . }}
{{- with lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- if not (contains (print (include "holdfast.url" (list $ (print $name "-0"))) ":") .data.members) }}
{{- fail "tls.enabled and clusterDomain cannot be changed, because the members know each other by their URLs" }}
{{- end }}
{{- end }}
{{- $member := include "holdfast.member" . }}
{{- $checksum := fromYaml $member | toJson | sha256sum }}
{{- include "holdfast.checkMajority" (list . $checksum) }}
{{- include "holdfast.checkRestored" . }}
# Running members read this list, so a change of their number restarts none of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: { {{ include "holdfast.labels" . }} }
data:
  quotas: {{ join "\n" .Values.quotas | quote }}
  members: |
    {{- range until (int .Values.members) }}
    {{- $pod := printf "%s-%d" $name . }}
    {{ $pod }}={{ include "holdfast.url" (list $ $pod) }}:2380
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: { {{ include "holdfast.labels" . }} }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { {{ include "holdfast.memberLabels" . }} } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: { {{ include "holdfast.labels" . }} }
  annotations: { holdfast/pods-checksum: {{ quote $checksum }} }
spec:
  serviceName: {{ $name }}-members
  replicas: {{ if .Values.restore }}0{{ else }}{{ .Values.members }}{{ end }}
  # No member becomes ready without the others.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector: { matchLabels: { {{ include "holdfast.memberLabels" . }} } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: {{- include "holdfast.claim" .Values.storage | nindent 8 }}
  template: {{- $member | nindent 4 }}
