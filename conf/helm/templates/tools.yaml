{{- /*
Pods that read the backups. They lack the label `app` of the nodes, so no Service and no script selects them. They
also lack the settings of the nodes: with those, a copy would join the live cluster, or write to its archive.
*/}}
{{- define "respraft.tools" }}
{{- $tools := .tools | default dict }}
{{- include "respraft.pod" . }}
containers:
  - name: respraft
    image: {{ quote .image }}
    command: {{ toJson .command }}
    workingDir: /tmp
    env:
      # The image names a configuration file.
      - {name: RESPRAFT_CONFIG, value: ""}
      {{- range $variable, $value := mergeOverwrite (include "respraft.variables" . | fromYaml) (.env | default dict) }}
      {{- if not (hasPrefix "RESPRAFT_" $variable) }}
      - {name: {{ quote $variable }}, value: {{ quote $value }}}
      {{- end }}
      {{- end }}
    resources: {{ $tools.resources | default .resources | toJson }}
    {{- include "respraft.container" . | nindent 4 }}
    volumeMounts:
      {{- include "respraft.mounts" . | nindent 6 }}
      {{- if .backup.claim }}
      - {name: backups, mountPath: /backups, readOnly: true}
      {{- end }}
volumes:
  - name: secrets
    secret: {secretName: {{ quote .secret }}, defaultMode: 0440}
  - name: tmp
    ephemeral:
      volumeClaimTemplate:
        spec:
          accessModes: [ReadWriteOnce]
          resources:
            requests:
              storage: {{ $tools.size | default .storage.size }}
          {{- with .storage.className }}
          storageClassName: {{ quote . }}
          {{- end }}
  {{- with include "respraft.optionalVolumes" . }}{{ trim . | nindent 2 }}{{ end }}
{{- end }}

{{- if (.Values.tools).enabled }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-tools
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: {{ .Release.Name }}-tools}
  template:
    metadata:
      labels: {app: {{ .Release.Name }}-tools}
    spec:
      {{- $command := list "sh" "-c" "trap 'exit 0' TERM; while :; do sleep 1; done" }}
      {{- include "respraft.tools" (merge (dict "command" $command) .Values) | nindent 6 }}
{{- end }}
{{- if .Values.backup.verifySchedule }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-verify
spec:
  schedule: {{ quote .Values.backup.verifySchedule }}
  concurrencyPolicy: Forbid
  # A finished pod keeps its scratch volume.
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata:
          labels: {app: {{ .Release.Name }}-verify}
        spec:
          restartPolicy: Never
          {{- $command := list "respraft" "verify" (.Values.backup.url | default "/backups/") }}
          {{- include "respraft.tools" (merge (dict "command" $command) .Values) | nindent 10 }}
{{- end }}
