{{- $app := include "respraft.app" . -}}
# The address for clients: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $app }}
  labels: {app: {{ quote $app }}}
spec:
  selector: {app: {{ quote $app }}}
  ports:
    - {name: redis, port: 7001}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ quote $app }}
  labels: {{ toJson .Values.monitoring.podMonitorLabels }}
spec:
  selector:
    matchLabels: {app: {{ quote $app }}}
  jobLabel: app
  podTargetLabels: [group]
  podMetricsEndpoints:
    - port: http
      # A pod keeps its name, but not its address.
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
