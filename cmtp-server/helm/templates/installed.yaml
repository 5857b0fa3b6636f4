{{- /* The time after which a pod on an empty volume creates no new node or fleet. As a hook, it outlasts upgrades and rollbacks. */}}
{{- $name := printf "%s-installed" (include "cmtpd.name" .) }}
{{- if or .Release.IsInstall (not (lookup "v1" "ConfigMap" .Release.Namespace $name)) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "cmtpd.metadata" (list . (dict "annotations" (dict "helm.sh/hook" "pre-install,pre-upgrade"))) | nindent 2 }}
data:
  create-until: {{ dateInZone "2006-01-02T15:04:05Z" (now | dateModify (.Release.IsInstall | ternary "1h" "-1h")) "UTC" | quote }}
{{- end }}
