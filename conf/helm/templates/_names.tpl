{{/* Names and selectors are those of the released manifests. Kubernetes cannot change them in place. */}}

{{- define "respraft.app" -}}
{{ .Release.Name }}{{ if .Values.groups }}-sharded{{ end }}
{{- end }}

{{/* The names of the StatefulSets, in the order of their groups, with blanks between them. */}}
{{- define "respraft.sets" -}}
{{ range until (int .Values.groups) }}{{ if . }} {{ end }}{{ $.Release.Name }}-g{{ add1 . }}{{ else }}{{ .Release.Name }}{{ end }}
{{- end }}
