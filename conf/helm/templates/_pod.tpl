{{/* What all pods of the chart have in common. Each takes the values. */}}

{{- define "respraft.pod" -}}
# No variables such as RESPRAFT_PORT for the services. Settings have names of the same form.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  fsGroup: 10001
  seccompProfile: {type: RuntimeDefault}
{{- with .serviceAccount }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "respraft.container" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- with .backup.secret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
{{- end }}

{{- define "respraft.mounts" -}}
- {name: secrets, mountPath: /secrets}
- {name: tmp, mountPath: /tmp}
{{- if .tls.secret }}
- {name: tls, mountPath: /tls}
{{- end }}
{{- if .backup.caSecret }}
- {name: bucket, mountPath: /bucket-ca}
{{- end }}
{{- end }}

{{- define "respraft.optionalVolumes" }}
{{- with .tls.secret }}
- name: tls
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- with .backup.caSecret }}
- name: bucket
  secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
{{- end }}
{{- with .backup.claim }}
- name: backups
  persistentVolumeClaim: {claimName: {{ quote . }}}
{{- end }}
{{- end }}
