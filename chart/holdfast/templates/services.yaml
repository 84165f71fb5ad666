# For clients. It leads only to members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "holdfast.name" . }}
  labels: { {{ include "holdfast.labels" . }} }
spec:
  selector: { {{ include "holdfast.memberLabels" . }} }
  ports: [{ name: client, port: 2379 }]
---
# The host names of the members, which need each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "holdfast.name" . }}-members
  labels: { {{ include "holdfast.labels" . }} }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { {{ include "holdfast.memberLabels" . }} }
  ports: [{ name: client, port: 2379 }, { name: peer, port: 2380 }]
