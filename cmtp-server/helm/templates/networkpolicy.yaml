{{- if (.Values.networkPolicy).enabled }}
{{- $nodes := dict "matchLabels" (include "cmtpd.selector" . | fromYaml) }}
{{- $ports := list }}
{{- with include "cmtpd.httpsPort" . }}{{ $ports = append $ports (dict "port" (atoi .)) }}{{ end }}
{{- $monitors := .Values.networkPolicy.monitors | default list }}
{{- if eq .Values.mode "fleet" }}
{{- $job := dict "app.kubernetes.io/name" "cmtpd-maintain" "app.kubernetes.io/instance" (include "cmtpd.name" .) }}
{{- $monitors = append $monitors (dict "podSelector" (dict "matchLabels" $job)) }}
{{- end }}
{{- if include "cmtpd.hasUdp" . }}
{{- $ports = append $ports (dict "protocol" "UDP" "port" 4433) }}
{{- end -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "cmtpd.name" . | quote }}
  {{- include "cmtpd.metadata" (list . dict) | nindent 2 }}
spec:
  podSelector: {{ toJson $nodes }}
  policyTypes: [Ingress]
  ingress:
    - ports: {{ toJson $ports }}
      {{- with .Values.networkPolicy.callers }}
      from: {{ toJson . }}
      {{- end }}
    {{- with $monitors }}
    - ports: [{port: 9433}]
      from: {{ toJson . }}
    {{- end }}
    {{- if eq .Values.mode "cluster" }}
    - ports: [{protocol: UDP, port: 4434}]
      from: [{podSelector: {{ toJson $nodes }}}]
    {{- end }}
{{- end }}
