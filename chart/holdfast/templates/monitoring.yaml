{{- if .Values.monitoring.enabled }}
{{- $name := include "holdfast.name" . }}
{{- $labels := merge (printf "{%s}" (include "holdfast.labels" .) | fromYaml) .Values.monitoring.labels | toJson }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: { name: {{ $name }}, labels: {{ $labels }} }
spec:
  selector: { matchLabels: { {{ include "holdfast.labels" . }} } }
  podMetricsEndpoints:
    - port: metrics
    # The rules count each target of a job with "holdfast" in its name as a member.
    - port: backup-metrics
      relabelings:
        - { action: replace, targetLabel: job, replacement: backup }
        - { action: replace, targetLabel: release, replacement: {{ quote .Release.Name }} }
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: { name: {{ $name }}, labels: {{ $labels }} }
spec:
  groups:
    {{- (.Files.Get "rules.yml" | fromYaml).groups | toYaml | nindent 4 }}
    {{- if .Values.backup.enabled }}
    - name: holdfast-backup
      rules:
        - alert: HoldfastBackupNotRunning
          expr: absent(holdfast_backup_files{namespace="{{ .Release.Namespace }}", release="{{ .Release.Name }}"})
          for: 15m
          labels: { severity: critical }
          annotations:
            summary: The pod {{ $name }}-backup does not respond.
            runbook: docs/operate/kubernetes.md#backups
    {{- end }}
{{- end }}
