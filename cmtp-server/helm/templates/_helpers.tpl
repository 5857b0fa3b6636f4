{{/* The name of the StatefulSet, and the start of all other names. */}}
{{- define "cmtpd.name" -}}
{{- .Release.Name }}{{ if not .Chart.IsRoot }}-{{ .Chart.Name }}{{ end }}
{{- end }}

{{- define "cmtpd.selector" -}}
app.kubernetes.io/name: cmtpd
app.kubernetes.io/instance: {{ include "cmtpd.name" . | quote }}
{{- end }}

{{/* An object's labels and annotations. Takes a list: the context, and a value with the object's own ones. */}}
{{- define "cmtpd.metadata" -}}
{{- $root := first . }}
{{- $own := last . | default dict }}
{{- $labels := include "cmtpd.selector" $root | fromYaml }}
{{- $_ := set $labels "app.kubernetes.io/managed-by" $root.Release.Service -}}
labels: {{ merge $labels ($own.labels | default dict) ($root.Values.commonLabels | default dict) | toJson }}
{{- with merge dict ($own.annotations | default dict) ($root.Values.commonAnnotations | default dict) }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Nothing, unless all pods run without a node. */}}
{{- define "cmtpd.isStopped" -}}
{{- if and .Values.maintenance (kindIs "bool" .Values.maintenance) }}yes{{ end }}
{{- end }}

{{/* Nothing, unless callers reach the nodes over UDP. */}}
{{- define "cmtpd.hasUdp" -}}
{{- if or (ne .Values.mode "fleet") .Values.fleet.udp }}yes{{ end }}
{{- end }}

{{/* Nothing, unless load balancers reach a pod only through the machine that it runs on. */}}
{{- define "cmtpd.isLocal" -}}
{{- if and (ne .type "ClusterIP") (ne ((.spec).externalTrafficPolicy | default "Local") "Cluster") }}yes{{ end }}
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
{{- /* Load balancers send new calls for a while after a pod's deletion, and those of a cloud for longer. */}}
{{- if and (eq .Values.mode "fleet") (kindIs "map" $config.https) (not (hasKey $config.https "stop-delay-ms")) }}
{{- $delay := eq .Values.service.https.type "ClusterIP" | ternary 5000 30000 }}
{{- $wanted := fromToml $text }}
{{- $_ := set $wanted.https "stop-delay-ms" (int64 $delay) }}
{{- $text = regexReplaceAll "(?m)^[[]https[]]" $text (printf "[https]\nstop-delay-ms = %d" $delay) }}
{{- /* The table has another spelling. Writing the file again loses its comments and line numbers. */}}
{{- if not (deepEqual (fromToml $text) $wanted) }}{{ $text = toToml $wanted }}{{ end }}
{{- end }}
{{- $text }}
{{- end }}

{{/* The port of the gateway, or nothing if it is off. */}}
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
