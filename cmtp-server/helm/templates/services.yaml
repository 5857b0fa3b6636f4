{{- $name := include "cmtpd.name" . }}
{{- $cluster := eq .Values.mode "cluster" }}
{{- $https := include "cmtpd.httpsPort" . }}
{{- $scheme := include "cmtpd.httpsName" . }}

{{- $quic := dict "name" "quic" "protocol" "UDP" "port" 4433 "targetPort" "quic" }}
{{- $services := dict }}
{{- /* A signed request is addressed to one node. */}}
{{- if ne .Values.mode "fleet" }}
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
  labels:
    {{- include "cmtpd.labels" $ | nindent 4 }}
  {{- with $service.values.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $service.values.type }}
  {{- if ne $service.values.type "ClusterIP" }}
  # The node limits callers by address, so it must see theirs.
  externalTrafficPolicy: Local
  {{- end }}
  selector:
    {{- include "cmtpd.selector" $ | nindent 4 }}
    {{- if eq $.Values.mode "single" }}
    # After `kubectl scale`, further pods would be other nodes, with other DIDs.
    statefulset.kubernetes.io/pod-name: {{ $name }}-0
    {{- end }}
  ports: [{{ toJson $service.port }}]
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-pods
  labels:
    {{- include "cmtpd.labels" . | nindent 4 }}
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
