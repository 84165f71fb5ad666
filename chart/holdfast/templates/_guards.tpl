{{/*
Refuses an upgrade that would stop a pod which the majority needs. Kubernetes applies no disruption budget to upgrades.
Arguments: the root, and the checksum of the members' pod template.
*/}}
{{- define "holdfast.checkMajority" }}
{{- $root := first . }}
{{- $name := include "holdfast.name" $root }}
{{- $set := lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name }}
{{- $size := int (dig "spec" "replicas" 0 $set) }}
{{- $wanted := int $root.Values.members }}
{{- $restarts := ne (last .) (dig "metadata" "annotations" "holdfast/pods-checksum" "" $set) }}
{{- $updating := false }}
{{- $exists := false }}
{{- $ready := list }}
{{- $down := list }}
{{- $downBelowReady := 0 }}
{{- $downAmongWanted := false }}
{{- range $number := until $size }}
  {{- $pod := lookup "v1" "Pod" $root.Release.Namespace (printf "%s-%d" $name $number) }}
  {{- $exists = or $exists (not (empty $pod)) }}
  {{- $isReady := false }}
  {{- range dig "status" "conditions" list $pod }}
    {{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
  {{- end }}
  {{- if and $isReady (not $pod.metadata.deletionTimestamp) }}
    {{- $ready = append $ready $number }}
    {{- $downBelowReady = len $down }}
    {{- $revision := dig "metadata" "labels" "controller-revision-hash" "" $pod }}
    {{- $updating = or $updating (ne $revision (dig "status" "updateRevision" $revision $set)) }}
  {{- else }}
    {{- $down = append $down (printf "%s-%d" $name $number) }}
    {{- $downAmongWanted = or $downAmongWanted (lt $number $wanted) }}
  {{- end }}
{{- end }}
{{- $rolls := and (ne (dig "spec" "updateStrategy" "type" "" $set) "OnDelete") (or $restarts $updating) }}
{{- if and $exists (lt $wanted $size) }}
  {{- /* The last pods stop at once, and all others are needed until their members are removed. */}}
  {{- if $downAmongWanted }}
    {{- fail (printf "fewer members would have no majority, because these pods are not ready: %s" (join ", " $down)) }}
  {{- else if $rolls }}
    {{- fail (printf "a restart during this scaling would stop the majority: upgrade with members=%d first, and scale down when all pods are updated" $size) }}
  {{- end }}
{{- else if and $rolls $restarts $ready }}
  {{- /* Kubernetes restarts the last pod first, and waits only for the pods that it has passed. */}}
  {{- if le (sub $size (add1 $downBelowReady)) (div $size 2) }}
    {{- fail (printf "a restart would stop the majority, because these pods are not ready: %s; repair them first (see docs/operate/kubernetes.md)" (join ", " $down)) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Refuses to start the members before the Job has restored the data, because they would create an empty cluster. */}}
{{- define "holdfast.checkRestored" }}
{{- $job := print (include "holdfast.name" .) "-restore" }}
{{- $status := dig "status" dict (lookup "batch/v1" "Job" .Release.Namespace $job) }}
{{- if and (not .Values.restore) $status (not $status.succeeded) }}
{{- fail (printf "the Job %s has not succeeded: wait for it, or see its log, uninstall, and delete the members' volumes" $job) }}
{{- end }}
{{- end }}
