{{- /* Values that contradict each other, or the running cluster. This file renders nothing. */}}
{{- with .Values.tls }}
  {{- $used := or (ne .client "off") (has .peer (list "optional" "required")) }}
  {{- if and $used (not .secret) }}
    {{- fail "TLS needs a certificate. Set tls.secret." }}
  {{- else if and .secret (not $used) }}
    {{- fail "tls.secret alone encrypts nothing. Set tls.client or tls.peer." }}
  {{- else if and .verifyClients (eq .client "off") }}
    {{- fail "tls.verifyClients needs TLS for clients. Set tls.client." }}
  {{- end }}
{{- end }}
{{- with .Values.backup }}
  {{- if and .url .claim }}
    {{- fail "Backups go to either a bucket or a volume. Set only one of backup.url and backup.claim." }}
  {{- else if and (or .archive .verifySchedule (and .secret (not (or ($.Values.restore).from ($.Values.tools).enabled)))) (not (or .url .claim)) }}
    {{- fail "Backups need a bucket or a volume. Set backup.url or backup.claim." }}
  {{- end }}
{{- end }}
{{- with .Values.restore }}
  {{- $several := and (gt (int $.Values.groups) 1) (ne (len (.groups | default list)) 1) }}
  {{- if not .from }}
    {{- if or .until .before .history .groups }}
      {{- fail `Set restore.from, or remove all values of restore: a later restore would use them. With --reuse-values, add --set-json 'restore={"from":"","until":"","before":"","history":"","groups":[]}'` }}
    {{- end }}
  {{- else if and (hasPrefix "/" .from) (not $.Values.backup.claim) }}
    {{- fail "restore.from is in /backups, where nothing is mounted. Set backup.claim." }}
  {{- else if and .until .before }}
    {{- fail "A restore has one point. Set only one of restore.until and restore.before." }}
  {{- else if and .until (not (regexMatch `^(\d{4}-\d\d-\d\d[T ]\d\d?:\d\d.*|\d{10}(\.\d+)?)$` .until)) }}
    {{- fail "restore.until must mean the same whenever a pod reads it. Write it as 2026-05-01T14:30:05Z." }}
  {{- else if and $several (or .before (hasSuffix ".backup" .from)) }}
    {{- fail "A log index or a backup file belongs to one group. Name it in restore.groups, or use restore.until with the backup directory or bucket." }}
  {{- end }}
  {{- range .groups }}
    {{- if gt (int .) (int $.Values.groups) }}
      {{- fail (printf "restore.groups has %v, but `groups` is %v." . $.Values.groups) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* A pod is unready once its member or its group is removed. `helm template` sees no pods. */}}
{{- $kept := dict }}
{{- range $set := include "respraft.sets" . | splitList " " }}
  {{- range until (int $.Values.nodes) }}
    {{- $_ := set $kept (printf "%s-%d" $set .) true }}
  {{- end }}
{{- end }}
{{- $own := printf "^%s(-g[0-9]+)?-[0-9]+$" .Release.Name }}
{{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items }}
  {{- if and (regexMatch $own $pod.metadata.name) (not (hasKey $kept $pod.metadata.name)) }}
    {{- range $pod.status.conditions }}
      {{- if and (eq .type "Ready") (eq .status "True") }}
        {{- fail (printf "These values would delete pod %s, which still serves. Correct `nodes` and `groups`. To shrink, first remove its member or its group, and wait until it is unready." $pod.metadata.name) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
