{{- /*
Values go into variables, and never into the ConfigMap: an old pod reads that when its container restarts, and
refuses keys that it does not know. A changed variable also marks the pods as old for roll.sh.
*/}}
{{- $app := include "respraft.app" . }}
{{- range $index, $name := include "respraft.sets" . | splitList " " }}
{{- with $.Values }}
{{- $labels := printf "{app: %q}" $app }}
{{- if .groups }}
{{- $labels = printf "{app: %q, group: \"%d\"}" $app (add1 $index) }}
{{- end }}
{{- $restore := .restore | default dict }}
{{- $restoring := and $restore.from (or (empty $restore.groups) (has (toString (add1 $index)) (toStrings $restore.groups))) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-settings
data:
  # ID becomes the ordinal of the pod plus 1. It counts only for the three founders in `members`, until they lose
  # their volumes: `respraft member list` shows the real ids. Leave `members` as it is when you scale.
  # conf/respraft.toml explains each key.
  respraft.toml: |
    [node]
    id = ID
    data_dir = "/data/node"
    {{- if .groups }}
    sharded = true
    {{- end }}
    [client]
    listen = "0.0.0.0:7001"
    requirepass_file = "/secrets/client_password"
    [peer]
    listen = "0.0.0.0:7101"
    [http]
    listen = "0.0.0.0:7201"
    [cluster]
    id = "kubernetes{{ if .groups }}-{{ add1 $index }}{{ end }}"
    secret_file = "/secrets/cluster_secret"
    members = [
        { id = 1, peer = "{{ $name }}-0.{{ $name }}-nodes:7101", client = "{{ $name }}-0.{{ $name }}-nodes:7001" },
        { id = 2, peer = "{{ $name }}-1.{{ $name }}-nodes:7101", client = "{{ $name }}-1.{{ $name }}-nodes:7001" },
        { id = 3, peer = "{{ $name }}-2.{{ $name }}-nodes:7101", client = "{{ $name }}-2.{{ $name }}-nodes:7001" },
    ]
    # The last name has the addresses of all pods. The founders form a cluster only if each says that it is empty.
    join = [
        "{{ $name }}-0.{{ $name }}-nodes:7001",
        "{{ $name }}-1.{{ $name }}-nodes:7001",
        "{{ $name }}-2.{{ $name }}-nodes:7001",
        "{{ $name }}-nodes:7001",
    ]
    rejoin_after_removal = true
---
# A headless service gives each node a DNS name. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{ $labels }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports:
    - {name: redis, port: 7001}
    - {name: peer, port: 7101}
    - {name: http, port: 7201}
---
# At most one node at a time may be evicted, so that the cluster keeps its quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $labels }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  labels: {app: {{ quote $app }}}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .nodes }}
  # All nodes start at once, because the first start needs all of them.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate would stop healthy pods while another one is down. So roll.sh replaces the pods.
  # The null removes what Kubernetes has added to a StatefulSet of an earlier release.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  # roll.sh stops the next pod when the last one has been ready for so long.
  minReadySeconds: 5
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      {{- if $restoring }}
      labels: {{ set (fromYaml $labels) "restoring" "true" | toJson }}
      {{- else }}
      labels: {{ $labels }}
      {{- end }}
      {{- if .monitoring.annotations }}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7201"
      {{- end }}
    spec:
      terminationGracePeriodSeconds: 30
      {{- include "respraft.pod" . | nindent 6 }}
      {{- if eq .spread.hosts "required" }}
      # Each pod needs a host of its own, so five replicas need five hosts.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ $labels }}
      {{- else if eq .spread.hosts "preferred" }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ $labels }}
      {{- end }}
      {{- if ne .spread.zones "off" }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq .spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{ $labels }}
      {{- end }}
      containers:
        - name: respraft
          image: {{ quote .image }}
          command: [sh, -c]
          {{- if $restoring }}
          args:
            {{- include "respraft.restore" $restore | nindent 12 }}
          {{- else }}
          # While the file /data/hold exists, the node does not start, so that `respraft recover` can run in its pod.
          # Without the trap, the first process of a container ignores SIGTERM.
          args:
            - >-
              trap 'exit 0' TERM &&
              sed "s/^id = ID/id = $((${HOSTNAME##*-} + 1))/" /config/respraft.toml > /tmp/respraft.toml &&
              while [ -e /data/hold ]; do sleep 1; done &&
              exec respraft server --config /tmp/respraft.toml
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- $variables := include "respraft.variables" . | fromYaml }}
            {{- $_ := set $variables "RESPRAFT_PEER_ANNOUNCE" (printf "$(POD_NAME).%s-nodes:7101" $name) }}
            {{- $_ = set $variables "RESPRAFT_CLIENT_ANNOUNCE" (printf "$(POD_NAME).%s-nodes:7001" $name) }}
            {{- range $variable, $value := mergeOverwrite $variables (.env | default dict) }}
            - {name: {{ quote $variable }}, value: {{ quote $value }}}
            {{- end }}
          ports:
            - {name: redis, containerPort: 7001}
            - {name: peer, containerPort: 7101}
            - {name: http, containerPort: 7201}
          {{- if not $restoring }}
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
          {{- end }}
          readinessProbe:
            httpGet: {path: {{ .readinessPath | default (empty .groups | ternary "/readyz" "/servez") }}, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          # node.memory_bytes follows the memory limit.
          resources:
            {{- toYaml .resources | nindent 12 }}
          {{- include "respraft.container" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config}
            {{- include "respraft.mounts" . | nindent 12 }}
            {{- if .backup.claim }}
            - {name: backups, mountPath: /backups}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}-settings}
        - name: secrets
          secret: {secretName: {{ quote .secret }}, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
        {{- with include "respraft.optionalVolumes" . }}{{ trim . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: {{ .storage.size }}
        {{- with .storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
{{- end }}
{{- end }}
