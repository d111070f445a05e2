# Three nodes in Kubernetes. First create the image and the secrets:
#
#   docker build -t respraft .            # and push it to your registry; then set `image` below
#   kubectl create secret generic respraft \
#       --from-literal=client_password=$(openssl rand -hex 32) \
#       --from-literal=cluster_secret=$(openssl rand -hex 32)
#   kubectl apply -f conf/kubernetes.yaml
#
# Clients in the same namespace connect to respraft:7001. All nodes take reads and writes.

apiVersion: v1
kind: ConfigMap
metadata:
  name: respraft
data:
  # ID becomes the ordinal of the pod plus 1. conf/respraft.toml explains each key.
  respraft.toml: |
    [node]
    id = ID
    data_dir = "/data/node"
    [client]
    listen = "0.0.0.0:7001"
    requirepass_file = "/secrets/client_password"
    [peer]
    listen = "0.0.0.0:7101"
    [http]
    listen = "0.0.0.0:7201"
    [cluster]
    id = "kubernetes"
    secret_file = "/secrets/cluster_secret"
    members = [
        { id = 1, peer = "respraft-0.respraft-nodes:7101", client = "respraft-0.respraft-nodes:7001" },
        { id = 2, peer = "respraft-1.respraft-nodes:7101", client = "respraft-1.respraft-nodes:7001" },
        { id = 3, peer = "respraft-2.respraft-nodes:7101", client = "respraft-2.respraft-nodes:7001" },
    ]
---
# The address for clients: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: respraft
  labels: {app: respraft}
spec:
  selector: {app: respraft}
  ports:
    - {name: redis, port: 7001}
---
# A headless service gives each node a DNS name. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: respraft-nodes
  labels: {app: respraft}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: respraft}
  ports:
    - {name: redis, port: 7001}
    - {name: peer, port: 7101}
    - {name: http, port: 7201}
---
# At most one node at a time may be evicted, so that the cluster keeps its quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: respraft
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: respraft}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: respraft
spec:
  serviceName: respraft-nodes
  replicas: 3
  # All nodes start at once, because the first start needs all of them.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: respraft}
  template:
    metadata:
      labels: {app: respraft}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7201"
    spec:
      terminationGracePeriodSeconds: 30
      securityContext: {runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: respraft}
      containers:
        - name: respraft
          image: respraft
          command: [sh, -c]
          args:
            - >-
              sed "s/^id = ID/id = $((${HOSTNAME##*-} + 1))/" /config/respraft.toml > /tmp/respraft.toml &&
              exec respraft server --config /tmp/respraft.toml
          ports:
            - {name: redis, containerPort: 7001}
            - {name: peer, containerPort: 7101}
            - {name: http, containerPort: 7201}
          # /livez and not /readyz, because a node that waits for a quorum must not be restarted.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
          # With a limit for memory here, node.memory_bytes is a share of it. Otherwise it is a share of the host.
          resources:
            requests: {cpu: "1", memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config}
            - {name: secrets, mountPath: /secrets}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: respraft}
        - name: secrets
          secret: {secretName: respraft, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
