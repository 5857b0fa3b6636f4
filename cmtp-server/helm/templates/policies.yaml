{{- if .Values.policies -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cmtpd.name" . }}-policies
  labels:
    {{- include "cmtpd.labels" . | nindent 4 }}
data:
  {{- include "cmtpd.policies" . | trim | nindent 2 }}
{{- end }}
