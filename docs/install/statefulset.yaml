# Three members in Kubernetes, for your applications. docs/operate/clustering.md describes how to replace a pod that
# has lost its volume. The members need each other before they are ready, hence `Parallel` and
# `publishNotReadyAddresses`.
apiVersion: v1
kind: Service
metadata: { name: holdfast }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: holdfast }
  ports: [{ name: client, port: 2379 }, { name: peer, port: 2380 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: holdfast }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: holdfast } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: holdfast }
spec:
  serviceName: holdfast
  replicas: 3
  podManagementPolicy: Parallel
  # A rolling update would stop a pod while another is down. After a change, delete one at a time, while all are ready.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector: { matchLabels: { app: holdfast } }
  template:
    metadata: { labels: { app: holdfast } }
    spec:
      securityContext: { fsGroup: 65532 }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: holdfast } }
      containers:
        - name: holdfast
          image: registry.example/holdfast
          env: [{ name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }]
          command:
            - etcd
            - --name=$(POD)
            - --data-dir=/data/member
            - --listen-peer-urls=http://0.0.0.0:2380
            - --listen-client-urls=http://0.0.0.0:2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --initial-advertise-peer-urls=http://$(POD).holdfast:2380
            - --advertise-client-urls=http://$(POD).holdfast:2379
            - --initial-cluster=holdfast-0=http://holdfast-0.holdfast:2380,holdfast-1=http://holdfast-1.holdfast:2380,holdfast-2=http://holdfast-2.holdfast:2380
          # The client port opens only with a majority, so a probe there would kill the members that wait for one.
          startupProbe: { httpGet: { path: /livez, port: 2381 }, periodSeconds: 5, failureThreshold: 720 }
          livenessProbe: { httpGet: { path: /livez, port: 2381 }, periodSeconds: 10, failureThreshold: 6 }
          readinessProbe: { httpGet: { path: /readyz, port: 2381 } }
          volumeMounts: [{ name: data, mountPath: /data }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }
