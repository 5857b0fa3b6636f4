{{- /* Stops an upgrade whose configuration or policies would keep the pods from starting. */}}
{{- if not .Values.maintenance }}
{{- $name := printf "%s-check" (include "cmtpd.name" .) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  cmtpd.toml: {{ include "cmtpd.config" . | toJson }}
  {{- include "cmtpd.policies" . | trim | nindent 2 }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}
  # It has no labels, because the Services and the disruption budget would count it.
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- include "cmtpd.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: check
      {{- include "cmtpd.container" . | nindent 6 }}
      command: [sh, -c]
      args: ["cmtpd check-config /etc/cmtpd/cmtpd.toml >/dev/null && cmtpd policy check /etc/cmtpd"]
      env: {{ .Values.extraEnv | default list | toJson }}
      volumeMounts:
        - {name: config, mountPath: /etc/cmtpd, readOnly: true}
        {{- include "cmtpd.secretMounts" . | indent 8 }}
  volumes:
    - {name: config, configMap: {name: {{ $name }}}}
    {{- range $number, $secret := .Values.secrets }}
    - {name: secret-{{ $number }}, secret: {secretName: {{ $secret | quote }}, defaultMode: 0440, optional: true}}
    {{- end }}
{{- end }}
