apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name | quote }}
  labels:
    {{- include "cmtpd.labels" . | nindent 4 }}
data:
  cmtpd.toml: {{ include "cmtpd.config" . | toJson }}
{{- if .Values.policies }}
{{- /* A ConfigMap of their own, so that a new file reaches running pods. */}}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-policies
  labels:
    {{- include "cmtpd.labels" . | nindent 4 }}
data:
  {{- if not (hasKey .Values.policies "operator.cedar") }}
  operator.cedar: |
    // For `cmtpd status` and the other commands of the operator.
    permit (principal, action, resource) when { context.granted == "operator" };
  {{- end }}
  {{- range $name, $text := .Values.policies }}
  {{ $name | quote }}: {{ $text | toJson }}
  {{- end }}
{{- end }}
