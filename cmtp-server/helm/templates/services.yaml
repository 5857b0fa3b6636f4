{{- $cluster := eq .Values.mode "cluster" }}
{{- $https := include "cmtpd.httpsPort" . }}
{{- $scheme := include "cmtpd.httpsName" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name | quote }}
  labels:
    {{- include "cmtpd.labels" . | nindent 4 }}
  annotations: {{ .Values.service.annotations | toJson }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  # The node limits callers by address, so it must see theirs.
  externalTrafficPolicy: Local
  {{- end }}
  selector:
    {{- include "cmtpd.selector" . | nindent 4 }}
    {{- if not $cluster }}
    # After `kubectl scale`, further pods would be other nodes, with other DIDs.
    statefulset.kubernetes.io/pod-name: {{ .Release.Name }}-0
    {{- end }}
  ports:
    - {name: quic, protocol: UDP, port: 4433, targetPort: quic}
    {{- /* Followers reject HTTPS calls, and a Service can't tell them from the leader. */}}
    {{- if and $https (not $cluster) }}
    - {name: {{ $scheme }}, port: {{ eq $scheme "http" | ternary 80 443 }}, targetPort: {{ $scheme }}}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-pods
  labels:
    {{- include "cmtpd.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A member is ready only once it has reached the others.
  publishNotReadyAddresses: true
  selector:
    {{- include "cmtpd.selector" . | nindent 4 }}
  ports:
    - {name: metrics, port: 9433}
    {{- if $https }}
    - {name: {{ $scheme }}, port: {{ $https }}}
    {{- end }}
