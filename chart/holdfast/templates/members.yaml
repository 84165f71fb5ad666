{{- $name := include "holdfast.name" . }}
{{- $scheme := include "holdfast.scheme" . }}
{{- $certificates := ternary (list "server" "peer" "client") (list) .Values.tls.enabled }}
{{- with lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- if not (contains (print (include "holdfast.url" (list $ (print $name "-0"))) ":") .data.members) }}
{{- fail "tls.enabled and clusterDomain cannot be changed, because the members know each other by their URLs" }}
{{- end }}
{{- end }}
# Running members read this list, so a change of their number restarts none of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: { {{ include "holdfast.labels" . }} }
data:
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
  template:
    metadata:
      labels: { {{ include "holdfast.memberLabels" . }} }
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "holdfast.pod" . | nindent 6 }}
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
          {{- include "holdfast.container" . | nindent 10 }}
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
            {{- range .Values.flags }}
            - {{ quote . }}
            {{- end }}
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            {{- include "holdfast.clientEnvironment" . | nindent 12 }}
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
