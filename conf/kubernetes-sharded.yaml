# A sharded cluster in Kubernetes, with a StatefulSet of three nodes for each group. `make generate` derives
# it from the Helm chart. For five groups: helm template respraft conf/helm --set groups=5
#
# Create the image and the secrets as described in kubernetes.yaml, and set each `image` below. Then:
#
#   kubectl apply -f conf/kubernetes-sharded.yaml
#   kubectl wait pod -l app=respraft-sharded --for=jsonpath='{.status.phase}'=Running --timeout=10m
#   kubectl exec respraft-g1-0 -- respraft shard create --password-file /secrets/client_password \
#       respraft-g1-0.respraft-g1-nodes:7001 respraft-g2-0.respraft-g2-nodes:7001 respraft-g3-0.respraft-g3-nodes:7001
#   kubectl wait pod -l app=respraft-sharded --for=condition=Ready --timeout=10m
#
# Repeat `shard create` if a group has no leader yet. A pod is ready only while its group is in the cluster,
# so no client reaches a group that waits for `shard create`, `add` or `repair`.
#
# Clients in the same namespace connect to respraft-sharded:7001, in Cluster mode. Groups may share hosts.
# To grow, apply a manifest with more groups, and run `respraft shard add` and `rebalance` in the same way.
# After a change of the pods, run: sh conf/helm/roll.sh respraft-sharded
# Let Prometheus copy the pod label `group` to its targets.

apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "respraft-g1"
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: "respraft-sharded", group: "1"}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "respraft-g2"
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: "respraft-sharded", group: "2"}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "respraft-g3"
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: "respraft-sharded", group: "3"}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: respraft-g1-settings
data:
  respraft.toml: |
    [node]
    id = ID
    data_dir = "/data/node"
    sharded = true
    [client]
    listen = "0.0.0.0:7001"
    requirepass_file = "/secrets/client_password"
    [peer]
    listen = "0.0.0.0:7101"
    [http]
    listen = "0.0.0.0:7201"
    [cluster]
    id = "kubernetes-1"
    secret_file = "/secrets/cluster_secret"
    members = [
        { id = 1, peer = "respraft-g1-0.respraft-g1-nodes:7101", client = "respraft-g1-0.respraft-g1-nodes:7001" },
        { id = 2, peer = "respraft-g1-1.respraft-g1-nodes:7101", client = "respraft-g1-1.respraft-g1-nodes:7001" },
        { id = 3, peer = "respraft-g1-2.respraft-g1-nodes:7101", client = "respraft-g1-2.respraft-g1-nodes:7001" },
    ]
    join = [
        "respraft-g1-0.respraft-g1-nodes:7001",
        "respraft-g1-1.respraft-g1-nodes:7001",
        "respraft-g1-2.respraft-g1-nodes:7001",
        "respraft-g1-nodes:7001",
    ]
    rejoin_after_removal = true
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: respraft-g2-settings
data:
  respraft.toml: |
    [node]
    id = ID
    data_dir = "/data/node"
    sharded = true
    [client]
    listen = "0.0.0.0:7001"
    requirepass_file = "/secrets/client_password"
    [peer]
    listen = "0.0.0.0:7101"
    [http]
    listen = "0.0.0.0:7201"
    [cluster]
    id = "kubernetes-2"
    secret_file = "/secrets/cluster_secret"
    members = [
        { id = 1, peer = "respraft-g2-0.respraft-g2-nodes:7101", client = "respraft-g2-0.respraft-g2-nodes:7001" },
        { id = 2, peer = "respraft-g2-1.respraft-g2-nodes:7101", client = "respraft-g2-1.respraft-g2-nodes:7001" },
        { id = 3, peer = "respraft-g2-2.respraft-g2-nodes:7101", client = "respraft-g2-2.respraft-g2-nodes:7001" },
    ]
    join = [
        "respraft-g2-0.respraft-g2-nodes:7001",
        "respraft-g2-1.respraft-g2-nodes:7001",
        "respraft-g2-2.respraft-g2-nodes:7001",
        "respraft-g2-nodes:7001",
    ]
    rejoin_after_removal = true
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: respraft-g3-settings
data:
  respraft.toml: |
    [node]
    id = ID
    data_dir = "/data/node"
    sharded = true
    [client]
    listen = "0.0.0.0:7001"
    requirepass_file = "/secrets/client_password"
    [peer]
    listen = "0.0.0.0:7101"
    [http]
    listen = "0.0.0.0:7201"
    [cluster]
    id = "kubernetes-3"
    secret_file = "/secrets/cluster_secret"
    members = [
        { id = 1, peer = "respraft-g3-0.respraft-g3-nodes:7101", client = "respraft-g3-0.respraft-g3-nodes:7001" },
        { id = 2, peer = "respraft-g3-1.respraft-g3-nodes:7101", client = "respraft-g3-1.respraft-g3-nodes:7001" },
        { id = 3, peer = "respraft-g3-2.respraft-g3-nodes:7101", client = "respraft-g3-2.respraft-g3-nodes:7001" },
    ]
    join = [
        "respraft-g3-0.respraft-g3-nodes:7001",
        "respraft-g3-1.respraft-g3-nodes:7001",
        "respraft-g3-2.respraft-g3-nodes:7001",
        "respraft-g3-nodes:7001",
    ]
    rejoin_after_removal = true
---
apiVersion: v1
kind: Service
metadata:
  name: "respraft-sharded"
  labels: {app: "respraft-sharded"}
spec:
  selector: {app: "respraft-sharded"}
  ports:
    - {name: redis, port: 7001}
---
apiVersion: v1
kind: Service
metadata:
  name: respraft-g1-nodes
  labels: {app: "respraft-sharded", group: "1"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: "respraft-sharded", group: "1"}
  ports:
    - {name: redis, port: 7001}
    - {name: peer, port: 7101}
    - {name: http, port: 7201}
---
apiVersion: v1
kind: Service
metadata:
  name: respraft-g2-nodes
  labels: {app: "respraft-sharded", group: "2"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: "respraft-sharded", group: "2"}
  ports:
    - {name: redis, port: 7001}
    - {name: peer, port: 7101}
    - {name: http, port: 7201}
---
apiVersion: v1
kind: Service
metadata:
  name: respraft-g3-nodes
  labels: {app: "respraft-sharded", group: "3"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: "respraft-sharded", group: "3"}
  ports:
    - {name: redis, port: 7001}
    - {name: peer, port: 7101}
    - {name: http, port: 7201}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "respraft-g1"
  labels: {app: "respraft-sharded"}
spec:
  serviceName: respraft-g1-nodes
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  minReadySeconds: 5
  selector:
    matchLabels: {app: "respraft-sharded", group: "1"}
  template:
    metadata:
      labels: {app: "respraft-sharded", group: "1"}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7201"
    spec:
      terminationGracePeriodSeconds: 30
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: "respraft-sharded", group: "1"}
      containers:
        - name: respraft
          image: "respraft"
          command: [sh, -c]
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
            - {name: "RESPRAFT_CLIENT_ANNOUNCE", value: "$(POD_NAME).respraft-g1-nodes:7001"}
            - {name: "RESPRAFT_CLIENT_LISTEN", value: "*:7001"}
            - {name: "RESPRAFT_CLUSTER_FEATURE_LEVEL_MAX", value: "0"}
            - {name: "RESPRAFT_HTTP_LISTEN", value: "*:7201"}
            - {name: "RESPRAFT_NODE_DRAIN_MS", value: "8000"}
            - {name: "RESPRAFT_PEER_ANNOUNCE", value: "$(POD_NAME).respraft-g1-nodes:7101"}
            - {name: "RESPRAFT_PEER_LISTEN", value: "*:7101"}
          ports:
            - {name: redis, containerPort: 7001}
            - {name: peer, containerPort: 7101}
            - {name: http, containerPort: 7201}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /servez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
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
          configMap: {name: respraft-g1-settings}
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
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "respraft-g2"
  labels: {app: "respraft-sharded"}
spec:
  serviceName: respraft-g2-nodes
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  minReadySeconds: 5
  selector:
    matchLabels: {app: "respraft-sharded", group: "2"}
  template:
    metadata:
      labels: {app: "respraft-sharded", group: "2"}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7201"
    spec:
      terminationGracePeriodSeconds: 30
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: "respraft-sharded", group: "2"}
      containers:
        - name: respraft
          image: "respraft"
          command: [sh, -c]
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
            - {name: "RESPRAFT_CLIENT_ANNOUNCE", value: "$(POD_NAME).respraft-g2-nodes:7001"}
            - {name: "RESPRAFT_CLIENT_LISTEN", value: "*:7001"}
            - {name: "RESPRAFT_CLUSTER_FEATURE_LEVEL_MAX", value: "0"}
            - {name: "RESPRAFT_HTTP_LISTEN", value: "*:7201"}
            - {name: "RESPRAFT_NODE_DRAIN_MS", value: "8000"}
            - {name: "RESPRAFT_PEER_ANNOUNCE", value: "$(POD_NAME).respraft-g2-nodes:7101"}
            - {name: "RESPRAFT_PEER_LISTEN", value: "*:7101"}
          ports:
            - {name: redis, containerPort: 7001}
            - {name: peer, containerPort: 7101}
            - {name: http, containerPort: 7201}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /servez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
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
          configMap: {name: respraft-g2-settings}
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
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "respraft-g3"
  labels: {app: "respraft-sharded"}
spec:
  serviceName: respraft-g3-nodes
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  minReadySeconds: 5
  selector:
    matchLabels: {app: "respraft-sharded", group: "3"}
  template:
    metadata:
      labels: {app: "respraft-sharded", group: "3"}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7201"
    spec:
      terminationGracePeriodSeconds: 30
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: "respraft-sharded", group: "3"}
      containers:
        - name: respraft
          image: "respraft"
          command: [sh, -c]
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
            - {name: "RESPRAFT_CLIENT_ANNOUNCE", value: "$(POD_NAME).respraft-g3-nodes:7001"}
            - {name: "RESPRAFT_CLIENT_LISTEN", value: "*:7001"}
            - {name: "RESPRAFT_CLUSTER_FEATURE_LEVEL_MAX", value: "0"}
            - {name: "RESPRAFT_HTTP_LISTEN", value: "*:7201"}
            - {name: "RESPRAFT_NODE_DRAIN_MS", value: "8000"}
            - {name: "RESPRAFT_PEER_ANNOUNCE", value: "$(POD_NAME).respraft-g3-nodes:7101"}
            - {name: "RESPRAFT_PEER_LISTEN", value: "*:7101"}
          ports:
            - {name: redis, containerPort: 7001}
            - {name: peer, containerPort: 7101}
            - {name: http, containerPort: 7201}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /servez, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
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
          configMap: {name: respraft-g3-settings}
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
