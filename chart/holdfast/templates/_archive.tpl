{{/* What the uploader and the restore need for a continuous backup. Values of an earlier chart lack these keys. */}}

{{- define "holdfast.archiveArguments" -}}
- {{ (.Values.backup.s3).url | default "/backups" }}
{{- if .Values.backup.encryptionSecret }}
- --encryption-key-file=/etc/holdfast/backup/key
{{- end }}
{{- end }}

{{- define "holdfast.archiveVariables" -}}
envFrom: [{{ with (.Values.backup.s3).secret }}{ secretRef: { name: {{ quote . }} } }{{ end }}]
{{- end }}

{{- define "holdfast.archiveMounts" -}}
- { name: scratch, mountPath: /tmp }
{{- if .Values.backup.encryptionSecret }}
- { name: key, mountPath: /etc/holdfast/backup, readOnly: true }
{{- end }}
{{- end }}

{{- define "holdfast.archiveVolumes" -}}
- { name: scratch, emptyDir: {} }
{{- with .Values.backup.encryptionSecret }}
- { name: key, secret: { secretName: {{ quote . }} } }
{{- end }}
{{- end }}
