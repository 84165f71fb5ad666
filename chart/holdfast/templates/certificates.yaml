{{- if and .Values.tls.enabled (not .Values.tls.secrets) }}
{{- $name := include "holdfast.name" . }}
{{- $days := 3650 }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $members := printf "*.%s" (include "holdfast.domain" .) }}
{{- $hosts := list $members $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) }}

{{- /* The peer port has its own authority, because whatever it accepts can act as root. */}}
{{- $ca := genCA (print $name " clients") $days }}
{{- with lookup "v1" "Secret" .Release.Namespace (print $name "-ca") }}
{{- $ca = buildCustomCert (get .data "tls.crt") (get .data "tls.key") }}
{{- end }}
{{- $peerCa := genCA (print $name " peers") $days }}
{{- $certificates := dict
  "ca" $ca
  "server" (genSignedCert $name (list "127.0.0.1") (append $hosts "localhost") $days $ca)
  "client" (genSignedCert "root" nil nil $days $ca)
  "peer" (genSignedCert $name nil (list $members) $days $peerCa)
}}
{{- range $use, $certificate := $certificates }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}-{{ $use }}
  labels: { {{ include "holdfast.labels" $ }} }
  annotations: { helm.sh/resource-policy: keep }
{{- with lookup "v1" "Secret" $.Release.Namespace (print $name "-" $use) }}
data: {{ toJson .data }}
{{- else }}
data:
  ca.crt: {{ (ternary $peerCa $ca (eq $use "peer")).Cert | b64enc }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
{{- end }}
{{- end }}
{{- end }}
