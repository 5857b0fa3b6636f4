{{- define "cmtpd.selector" -}}
app.kubernetes.io/name: cmtpd
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "cmtpd.labels" -}}
{{ include "cmtpd.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* The configuration file. */}}
{{- define "cmtpd.config" -}}
{{- $text := .Values.config | trimPrefix "\ufeff" }}
{{- $config := fromToml $text }}
{{- with $config.Error }}{{ fail (printf "config is not TOML: %s" .) }}{{ end }}
{{- if or $config.listen $config.data (dig "http" "listen" "" $config) }}
{{- fail "config: remove listen, data and http.listen, because the chart sets them" }}
{{- end }}
{{- $text }}
{{- if .Values.policies }}
{{- if hasKey $config "policy" }}{{ fail "config: remove [policy], because the value policies sets it" }}{{ end }}

[policy]
folder = "/etc/cmtpd/policies"
{{- end }}
{{ end }}

{{/* The port of the HTTPS listener, or nothing if it is off. */}}
{{- define "cmtpd.httpsPort" -}}
{{- $config := include "cmtpd.config" . | fromToml }}
{{- if hasKey $config "https" }}
{{- $listen := $config.https.listen | default "" | toString }}
{{- $port := $listen | splitList ":" | last | atoi }}
{{- if or (not (regexMatch "^(0[.]0[.]0[.]0|[[]::[]]):[0-9]+$" $listen)) (lt $port 1024) (eq $port 9433) }}
{{- fail "config: set listen = \"0.0.0.0:8443\" under [https], because the pod is not root and callers are outside it" }}
{{- end }}
{{- $port }}
{{- end }}
{{- end }}

{{/* The name of that port: http if a load balancer terminates TLS, or else https. */}}
{{- define "cmtpd.httpsName" -}}
{{- include "cmtpd.config" . | fromToml | dig "https" "plain" false | ternary "http" "https" }}
{{- end }}
