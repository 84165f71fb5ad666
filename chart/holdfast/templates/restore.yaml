{{- if .Values.restore }}
{{- $name := include "holdfast.name" . }}
{{- $url := print (include "holdfast.url" (list . (print $name "-0"))) ":2380" }}
{{- $isMoment := and .Values.backup.changesEvery (regexMatch "^latest$|^rev-[0-9]+$|:" .Values.restore) }}
{{- range until 5 }}
{{- $claim := printf "data-%s-%d" $name . }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
{{- fail (printf "a restore creates a new cluster, but the volume %s of the old one still exists" $claim) }}
{{- end }}
{{- end }}
# The first member becomes a cluster of one, which the others join later.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-0
  labels: { {{ include "holdfast.memberLabels" . }} }
  annotations: { helm.sh/resource-policy: keep }
spec: {{- include "holdfast.claim" .Values.storage | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  labels: { {{ include "holdfast.labels" . }} }
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      {{- include "holdfast.pod" . | nindent 6 }}
      containers:
        - name: restore
          {{- include "holdfast.container" . | nindent 10 }}
          command:
            - holdfastutl
            - snapshot
            - restore
            {{- if $isMoment }}
            {{- include "holdfast.archiveArguments" . | nindent 12 }}
            {{- with .Values.restoreGeneration }}
            - --generation={{ . }}
            {{- end }}
            {{- if hasPrefix "rev-" .Values.restore }}
            - --rev={{ trimPrefix "rev-" .Values.restore }}
            {{- else if ne .Values.restore "latest" }}
            - --at={{ .Values.restore }}
            {{- end }}
            {{- else }}
            - /backups/{{ .Values.restore }}
            - --bump-revision=1000000
            - --mark-compacted
            {{- end }}
            - --name={{ $name }}-0
            - --data-dir=/var/lib/etcd/data
            - --initial-advertise-peer-urls={{ $url }}
            - --initial-cluster={{ $name }}-0={{ $url }}
            - --initial-cluster-token={{ .Values.restore }}
            # An earlier restore of this backup may have served clients.
            - --unique
          {{- if $isMoment }}{{ include "holdfast.archiveVariables" . | nindent 10 }}{{ end }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/etcd }
            - { name: backups, mountPath: /backups, readOnly: {{ not $isMoment }} }
            {{- if $isMoment }}{{ include "holdfast.archiveMounts" . | nindent 12 }}{{ end }}
      volumes:
        - { name: data, persistentVolumeClaim: { claimName: data-{{ $name }}-0 } }
        - { name: backups, persistentVolumeClaim: { claimName: {{ $name }}-backup } }
        {{- if $isMoment }}{{ include "holdfast.archiveVolumes" . | nindent 8 }}{{ end }}
{{- end }}
