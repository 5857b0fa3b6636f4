{{- $name := include "cmtpd.name" . }}
{{- $cluster := eq .Values.mode "cluster" }}
{{- $https := include "cmtpd.httpsPort" . }}
{{- $scheme := include "cmtpd.httpsName" . }}

{{- $quic := dict "name" "quic" "protocol" "UDP" "port" 4433 "targetPort" "quic" }}
{{- $services := dict }}
{{- if include "cmtpd.hasUdp" . }}
{{- $_ := set $services (printf "%s-quic" $name) (dict "port" $quic "values" .Values.service.quic) }}
{{- end }}
{{- /* Followers reject HTTPS calls, and a Service can't tell them from the leader. */}}
{{- if and $https (not $cluster) }}
{{- $port := dict "name" $scheme "port" (eq $scheme "http" | ternary 80 443) "targetPort" $scheme }}
{{- $_ := set $services $name (dict "port" $port "values" .Values.service.https) }}
{{- end }}

{{- range $serviceName, $service := $services }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $serviceName | quote }}
  {{- include "cmtpd.metadata" (list $ $service.values) | nindent 2 }}
spec:
  type: {{ $service.values.type }}
  {{- $spec := deepCopy ($service.values.spec | default dict) }}
  {{- /* The node limits callers by address, so it must see theirs. */}}
  {{- if include "cmtpd.isLocal" $service.values }}{{ $_ := set $spec "externalTrafficPolicy" "Local" }}{{ end }}
  {{- range $key, $value := $spec }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  selector:
    {{- include "cmtpd.selector" $ | nindent 4 }}
    {{- if eq $.Values.mode "single" }}
    # After `kubectl scale`, further pods would be other nodes, with other DIDs.
    statefulset.kubernetes.io/pod-name: {{ $name }}-0
    {{- end }}
  ports: [{{ merge (pick $service.values "port" "nodePort") $service.port | toJson }}]
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-pods
  {{- include "cmtpd.metadata" (list . dict) | nindent 2 }}
spec:
  clusterIP: None
  # A member is ready only once it has reached the others, and a fleet's node once the job has reached it.
  publishNotReadyAddresses: true
  selector:
    {{- include "cmtpd.selector" . | nindent 4 }}
  ports:
    - {name: metrics, port: 9433}
    {{- if $https }}
    - {name: {{ $scheme }}, port: {{ $https }}}
    {{- end }}
