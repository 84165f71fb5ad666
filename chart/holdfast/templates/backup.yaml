{{- if .Values.backup.enabled }}
{{- $name := print (include "holdfast.name" .) "-backup" }}
{{- $labels := print (include "holdfast.labels" .) ", app.kubernetes.io/component: backup" }}
{{- $isContinuous := .Values.backup.changesEvery }}
{{- if and (or (.Values.backup.s3).url .Values.backup.encryptionSecret) (not $isContinuous) }}
{{- fail "backup.s3 and backup.encryptionSecret need backup.changesEvery" }}
{{- end }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: { {{ $labels }} }
  annotations: { helm.sh/resource-policy: keep }
spec: {{- include "holdfast.claim" .Values.backup.storage | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: { {{ $labels }} }
spec:
  replicas: {{ if .Values.restore }}0{{ else }}1{{ end }}
  strategy: { type: Recreate }
  selector: { matchLabels: { {{ $labels }} } }
  template:
    metadata:
      labels: { {{ $labels }} }
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "holdfast.pod" . | nindent 6 }}
      containers:
        - name: backup
          {{- include "holdfast.container" . | nindent 10 }}
          command:
            - holdfastctl
            - snapshot
            - save
            - --every={{ .Values.backup.every }}
            - --keep={{ .Values.backup.keep }}
            - --metrics-addr=0.0.0.0:2381
            {{- if $isContinuous }}
            - --changes-every={{ .Values.backup.changesEvery }}
            {{- end }}
            {{- include "holdfast.archiveArguments" . | nindent 12 }}
          {{- if $isContinuous }}{{ include "holdfast.archiveVariables" . | nindent 10 }}{{ end }}
          env: {{- include "holdfast.clientEnvironment" . | nindent 12 }}
          ports: [{ name: backup-metrics, containerPort: 2381 }]
          resources: {{ toJson .Values.backup.resources }}
          volumeMounts:
            - { name: backups, mountPath: /backups }
            {{- if $isContinuous }}{{ include "holdfast.archiveMounts" . | nindent 12 }}{{ end }}
            {{- if .Values.tls.enabled }}
            - { name: client, mountPath: /etc/holdfast/client, readOnly: true }
            {{- end }}
      volumes:
        - { name: backups, persistentVolumeClaim: { claimName: {{ $name }} } }
        {{- if $isContinuous }}{{ include "holdfast.archiveVolumes" . | nindent 8 }}{{ end }}
        {{- if .Values.tls.enabled }}
        - { name: client, secret: { secretName: {{ include "holdfast.secret" (list . "client") | quote }} } }
        {{- end }}
{{- end }}
