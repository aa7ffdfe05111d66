# A cluster of three members for applications in Kubernetes. They reach it at http://stanchion:2379 in the same namespace.
# Change `image`, and `storage` if the default quota of 2 GiB is raised. docs/security.md describes TLS.
apiVersion: v1
kind: Service
metadata:
  name: stanchion
  labels: {app: stanchion}
spec:
  selector: {app: stanchion}
  ports:
    - {name: client, port: 2379}
---
# Names for the members. They must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: members
  labels: {app: stanchion}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: stanchion}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: stanchion
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: stanchion}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: stanchion
  labels: {app: stanchion}
spec:
  serviceName: members
  replicas: 3
  # The first member is ready only when a majority runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: stanchion}
  template:
    metadata:
      labels: {app: stanchion}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app: stanchion}
      containers:
        - name: stanchion
          image: registry.example.com/stanchion:0.1.0
          command: [etcd]
          args:
            - --auto-join
            - --name=$(NAME)
            - --data-dir=/var/lib/etcd/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(NAME).members:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --initial-advertise-peer-urls=http://$(NAME).members:2380
            - --initial-cluster=stanchion-0=http://stanchion-0.members:2380,stanchion-1=http://stanchion-1.members:2380,stanchion-2=http://stanchion-2.members:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --auto-compaction-retention=1h
          env:
            - name: NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # A member that receives a large database needs time before it is live.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 15
            failureThreshold: 8
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            timeoutSeconds: 15
            periodSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 100Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
