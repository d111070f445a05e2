{{/* The variables that all pods have, from the values. `env` overrides them. */}}
{{- define "respraft.variables" }}
# A stopping pod serves until services and load balancers have taken it out.
RESPRAFT_NODE_DRAIN_MS: "8000"
# The host * adds IPv6.
RESPRAFT_CLIENT_LISTEN: "*:7001"
RESPRAFT_PEER_LISTEN: "*:7101"
RESPRAFT_HTTP_LISTEN: "*:7201"
RESPRAFT_CLUSTER_FEATURE_LEVEL_MAX: "{{ int .featureLevelMax }}"
{{- if .tls.secret }}
RESPRAFT_CLIENT_TLS: "{{ .tls.client }}"
{{- with .tls.peer }}
RESPRAFT_PEER_TLS: "{{ . }}"
{{- end }}
RESPRAFT_TLS_CERTIFICATE_FILE: /tls/tls.crt
RESPRAFT_TLS_KEY_FILE: /tls/tls.key
RESPRAFT_TLS_CA_FILE: /tls/ca.crt
RESPRAFT_TLS_VERIFY_CLIENTS: "{{ .tls.verifyClients }}"
{{- end }}
{{- if .backup.caSecret }}
AWS_CA_BUNDLE: /bucket-ca/ca.crt
{{- end }}
{{- if or .backup.url .backup.claim }}
RESPRAFT_BACKUP_DIRECTORY: {{ .backup.url | default "/backups/" | quote }}
RESPRAFT_BACKUP_INTERVAL_S: "{{ int .backup.intervalSeconds }}"
RESPRAFT_BACKUP_KEEP: "{{ int .backup.keep }}"
RESPRAFT_BACKUP_ARCHIVE: "{{ .backup.archive }}"
{{- end }}
{{- end }}
