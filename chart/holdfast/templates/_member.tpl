{{/* The pod of a member. */}}
{{- define "holdfast.member" }}
{{- $name := include "holdfast.name" . }}
{{- $scheme := include "holdfast.scheme" . }}
{{- $certificates := ternary (list "server" "peer" "client") (list) .Values.tls.enabled -}}
metadata:
  labels: { {{ include "holdfast.memberLabels" . }} }
  annotations: {{ toJson .Values.podAnnotations }}
spec:
  {{- include "holdfast.pod" . | nindent 2 }}
  {{- if .Values.oneMemberPerNode }}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector: { matchLabels: { {{ include "holdfast.memberLabels" . }} } }
  {{- end }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector: { matchLabels: { {{ include "holdfast.memberLabels" . }} } }
  containers:
    - name: holdfast
      {{- include "holdfast.container" . | nindent 6 }}
      command:
        - holdfast
        - --name=$(POD)
        - --data-dir=/var/lib/etcd/data
        - --members-file=/etc/holdfast/cluster/members
        - --listen-client-urls={{ $scheme }}://0.0.0.0:2379
        - --listen-peer-urls={{ $scheme }}://0.0.0.0:2380
        - --listen-metrics-urls=http://0.0.0.0:2381
        - --advertise-client-urls={{ include "holdfast.url" (list . "$(POD)") }}:2379
        - --initial-advertise-peer-urls={{ include "holdfast.url" (list . "$(POD)") }}:2380
        {{- if .Values.tls.enabled }}
        - --client-cert-auth
        - --trusted-ca-file=/etc/holdfast/server/ca.crt
        - --cert-file=/etc/holdfast/server/tls.crt
        - --key-file=/etc/holdfast/server/tls.key
        - --peer-client-cert-auth
        - --peer-trusted-ca-file=/etc/holdfast/peer/ca.crt
        - --peer-cert-file=/etc/holdfast/peer/tls.crt
        - --peer-key-file=/etc/holdfast/peer/tls.key
        # A pod has a new address before DNS knows it. So peers are recognised by their authority and name.
        - --peer-skip-client-san-verification
        - --peer-cert-allowed-hostname={{ $name }}-0.{{ include "holdfast.domain" . }}
        {{- end }}
        {{- if .Values.quotas }}
        - --quotas-file=/etc/holdfast/cluster/quotas
        {{- end }}
        {{- range .Values.flags }}
        - {{ quote . }}
        {{- end }}
      env:
        - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
        {{- include "holdfast.clientEnvironment" . | nindent 8 }}
      ports:
        - { name: client, containerPort: 2379 }
        - { name: peer, containerPort: 2380 }
        - { name: metrics, containerPort: 2381 }
      startupProbe:
        httpGet: { path: /livez, port: metrics }
        periodSeconds: 5
        failureThreshold: {{ div .Values.startTimeoutSeconds 5 }}
      livenessProbe: { httpGet: { path: /livez, port: metrics }, timeoutSeconds: 10, failureThreshold: 8 }
      readinessProbe: { httpGet: { path: /readyz, port: metrics }, timeoutSeconds: 5, periodSeconds: 5 }
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - { name: data, mountPath: /var/lib/etcd }
        {{- range prepend $certificates "cluster" }}
        - { name: {{ . }}, mountPath: /etc/holdfast/{{ . }}, readOnly: true }
        {{- end }}
  volumes:
    - { name: cluster, configMap: { name: {{ $name }} } }
    {{- range $certificates }}
    - { name: {{ . }}, secret: { secretName: {{ include "holdfast.secret" (list $ .) | quote }} } }
    {{- end }}
{{- end }}
