# Three nodes in Kubernetes. `make generate` derives this file from the Helm chart in conf/helm.
# First create the image and the secrets:
#
#   docker build -t respraft .            # and push it to your registry; then set `image` below
#   kubectl create secret generic respraft \
#       --from-literal=client_password=$(openssl rand -hex 32) \
#       --from-literal=cluster_secret=$(openssl rand -hex 32)
#   kubectl apply -f conf/kubernetes.yaml
#
# Clients in the same namespace connect to respraft:7001. All nodes take reads and writes.
# Keep your copy of this file, and make each change in it: `kubectl apply` undoes other changes.
#
#   to                     do
#   grow                   raise `replicas`, and apply
#   shrink                 `respraft member remove` for the last pods, then lower `replicas`, and apply
#   change the pods        apply, then run: sh conf/helm/roll.sh respraft
#   replace a lost volume  nothing: the pod joins as a new member, if the others have a quorum
#
# docs/kubernetes.md has the steps, also for upgrades and for the loss of the quorum.

# At most one node at a time may be evicted, so that the cluster keeps its quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "respraft"
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: "respraft"}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: respraft-settings
data:
  # ID becomes the ordinal of the pod plus 1. It counts only for the three founders in `members`, until they lose
  # their volumes: `respraft member list` shows the real ids. Leave `members` as it is when you scale.
  # conf/respraft.toml explains each key.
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
    # The last name has the addresses of all pods. The founders form a cluster only if each says that it is empty.
    join = [
        "respraft-0.respraft-nodes:7001",
        "respraft-1.respraft-nodes:7001",
        "respraft-2.respraft-nodes:7001",
        "respraft-nodes:7001",
    ]
    rejoin_after_removal = true
---
# The address for clients: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: "respraft"
  labels: {app: "respraft"}
spec:
  selector: {app: "respraft"}
  ports:
    - {name: redis, port: 7001}
---
# A headless service gives each node a DNS name. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: respraft-nodes
  labels: {app: "respraft"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: "respraft"}
  ports:
    - {name: redis, port: 7001}
    - {name: peer, port: 7101}
    - {name: http, port: 7201}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "respraft"
  labels: {app: "respraft"}
spec:
  serviceName: respraft-nodes
  replicas: 3
  # All nodes start at once, because the first start needs all of them.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate would stop healthy pods while another one is down. So roll.sh replaces the pods.
  # The null removes what Kubernetes has added to a StatefulSet of an earlier release.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  # roll.sh stops the next pod when the last one has been ready for so long.
  minReadySeconds: 5
  selector:
    matchLabels: {app: "respraft"}
  template:
    metadata:
      labels: {app: "respraft"}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7201"
    spec:
      terminationGracePeriodSeconds: 30
      # No variables such as RESPRAFT_PORT for the services. Settings have names of the same form.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      # Each pod needs a host of its own, so five replicas need five hosts.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: "respraft"}
      containers:
        - name: respraft
          image: "respraft"
          command: [sh, -c]
          # While the file /data/hold exists, the node does not start, so that `respraft recover` can run in its pod.
          # Without the trap, the first process of a container ignores SIGTERM.
          args:
            - >-
              trap 'exit 0' TERM &&
              sed "s/^id = ID/id = $((${HOSTNAME##*-} + 1))/" /config/respraft.toml > /tmp/respraft.toml &&
              while [ -e /data/hold ]; do sleep 1; done &&
              exec respraft server --config /tmp/respraft.toml
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: "RESPRAFT_CLIENT_ANNOUNCE", value: "$(POD_NAME).respraft-nodes:7001"}
            - {name: "RESPRAFT_CLIENT_LISTEN", value: "*:7001"}
            - {name: "RESPRAFT_CLUSTER_FEATURE_LEVEL_MAX", value: "0"}
            - {name: "RESPRAFT_HTTP_LISTEN", value: "*:7201"}
            - {name: "RESPRAFT_NODE_DRAIN_MS", value: "8000"}
            - {name: "RESPRAFT_PEER_ANNOUNCE", value: "$(POD_NAME).respraft-nodes:7101"}
            - {name: "RESPRAFT_PEER_LISTEN", value: "*:7101"}
          ports:
            - {name: redis, containerPort: 7001}
            - {name: peer, containerPort: 7101}
            - {name: http, containerPort: 7201}
          # A node checks its log before it answers, and /data/hold may keep it back. Both may take an hour.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          # /livez and not /readyz, because a node that waits for a quorum must not be restarted.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          # node.memory_bytes follows the memory limit.
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 512Mi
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
          configMap: {name: respraft-settings}
        - name: secrets
          secret: {secretName: "respraft", defaultMode: 0440}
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
