{{/* The name of the StatefulSet, with which all other names begin. */}}
{{- define "holdfast.name" -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,42}$" .Release.Name) }}
{{- fail "the name of the release must begin with a letter, and have no dot and at most 43 characters" }}
{{- end }}
{{- .Release.Name }}{{ if not (contains "holdfast" .Release.Name) }}-holdfast{{ end }}
{{- end }}

{{- define "holdfast.labels" -}}
app.kubernetes.io/name: holdfast, app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "holdfast.memberLabels" -}}
{{ include "holdfast.labels" . }}, app.kubernetes.io/component: member
{{- end }}

{{- define "holdfast.scheme" }}{{ ternary "https" "http" .Values.tls.enabled }}{{ end }}

{{/* The domain of the members' host names. */}}
{{- define "holdfast.domain" -}}
{{ include "holdfast.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The URL of a pod without its port. Arguments: the root, and the name of the pod. */}}
{{- define "holdfast.url" -}}
{{ include "holdfast.scheme" (first .) }}://{{ last . }}.{{ include "holdfast.domain" (first .) }}
{{- end }}

{{/* The name of a Secret. Arguments: the root, and "server", "peer" or "client". */}}
{{- define "holdfast.secret" -}}
{{ get (first .).Values.tls.secrets (last .) | default (printf "%s-%s" (include "holdfast.name" (first .)) (last .)) }}
{{- end }}

{{- define "holdfast.claim" -}}
accessModes: [ReadWriteOnce]
resources: { requests: { storage: {{ .size }} } }
{{- with .class }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "holdfast.pod" -}}
automountServiceAccountToken: false
# A Service with the name etcd would set variables that look like flags.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
imagePullSecrets: [{{ range .Values.image.pullSecrets }}{ name: {{ quote . }} }, {{ end }}]
nodeSelector: {{ toJson .Values.nodeSelector }}
priorityClassName: {{ quote .Values.priorityClassName }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "holdfast.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The variables for holdfastctl. The first three members exist at each size of the cluster. */}}
{{- define "holdfast.clientEnvironment" -}}
{{- $endpoints := list }}
{{- range until 3 }}
{{- $pod := printf "%s-%d" (include "holdfast.name" $) . }}
{{- $endpoints = append $endpoints (printf "%s:2379" (include "holdfast.url" (list $ $pod))) }}
{{- end -}}
- { name: ETCDCTL_ENDPOINTS, value: {{ join "," $endpoints | quote }} }
{{- if .Values.tls.enabled }}
- { name: ETCDCTL_CACERT, value: /etc/holdfast/client/ca.crt }
- { name: ETCDCTL_CERT, value: /etc/holdfast/client/tls.crt }
- { name: ETCDCTL_KEY, value: /etc/holdfast/client/tls.key }
{{- end }}
{{- end }}
