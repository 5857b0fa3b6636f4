{{/* The name of the StatefulSet, and the start of all other names. */}}
{{- define "cmtpd.name" -}}
{{- .Release.Name }}{{ if not .Chart.IsRoot }}-{{ .Chart.Name }}{{ end }}
{{- end }}

{{- define "cmtpd.selector" -}}
app.kubernetes.io/name: cmtpd
app.kubernetes.io/instance: {{ include "cmtpd.name" . | quote }}
{{- end }}

{{- define "cmtpd.labels" -}}
{{ include "cmtpd.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The configuration file. */}}
{{- define "cmtpd.config" -}}
{{- $text := .Values.config | default "" | trimPrefix "\ufeff" }}
{{- $config := fromToml $text }}
{{- with $config.Error }}{{ fail (printf "config is not TOML: %s" .) }}{{ end }}
{{- if .Values.policies }}
{{- if $config.policy }}{{ fail "config: remove policy.folder, because the value policies sets it" }}{{ end }}
{{- /* `cmtpd init` writes an empty table. */}}
{{- $text = printf "%s\n[policy]\nfolder = \"/etc/cmtpd/policies\"\n" (regexReplaceAll "(?m)^[[]policy[]]" $text "") }}
{{- end }}
{{- $text }}
{{- end }}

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

{{/* The policy files, as the data of a ConfigMap. */}}
{{- define "cmtpd.policies" -}}
{{- if not (hasKey (.Values.policies | default dict) "default.cedar") }}
default.cedar: |
  // Tokens from `cmtpd grant` may use their whole scope. So may the operator's commands, such as `cmtpd status`.
  permit (principal, action, resource) when { context.granted == "operator" };
{{- end }}
{{- range $name, $text := .Values.policies }}
{{ $name | quote }}: {{ $text | toJson }}
{{- end }}
{{- end }}

{{/* The settings of every pod. */}}
{{- define "cmtpd.pod" -}}
automountServiceAccountToken: false
# A Service named cmtpd would otherwise set variables that start with CMTPD_.
enableServiceLinks: false
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- with $value }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 100
  runAsGroup: 101
  fsGroup: 101
  # Otherwise each start makes the keys readable by the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* The settings of every container. */}}
{{- define "cmtpd.container" -}}
image: {{ printf "%s:%s" (required "set image.repository to your build of the Containerfile" .Values.image.repository) (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{ .Values.resources | toJson }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The volume with the configuration file, from the pod's annotation. */}}
{{- define "cmtpd.configVolume" -}}
name: config
downwardAPI:
  items: [{path: cmtpd.toml, fieldRef: {fieldPath: "metadata.annotations['cmtpd.toml']"}}]
{{- end }}

{{/* The mounts of the value `secrets`. */}}
{{- define "cmtpd.secretMounts" -}}
{{- range $number, $secret := .Values.secrets }}
- {name: secret-{{ $number }}, mountPath: /run/secrets/{{ $secret }}, readOnly: true}
{{- end }}
{{- end }}
