{{- /* The maintenance job of a fleet. It is the only pod with the fleet's key. */}}
{{- if eq .Values.mode "fleet" }}
{{- $name := include "cmtpd.name" . -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-maintain
  labels:
    {{- include "cmtpd.labels" . | nindent 4 }}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  # Without this, the controller stops for good after 100 missed runs.
  startingDeadlineSeconds: 120
  jobTemplate:
    spec:
      # The next run is the retry.
      backoffLimit: 0
      activeDeadlineSeconds: 600
      template:
        metadata:
          # Without the nodes' labels, because the Services and the disruption budget would count it.
          labels:
            app.kubernetes.io/name: cmtpd-maintain
            app.kubernetes.io/instance: {{ $name | quote }}
          annotations: {{ dict "cmtpd.toml" (include "cmtpd.config" .) | toJson }}
        spec:
          {{- include "cmtpd.pod" . | nindent 10 }}
          {{- with .Values.fleet.serviceAccountName | default .Values.serviceAccountName }}
          serviceAccountName: {{ . | quote }}
          {{- end }}
          restartPolicy: Never
          containers:
            - name: maintain
              {{- include "cmtpd.container" . | nindent 14 }}
              command: [cmtpd, fleet, maintain]
              args:
                - --config=/etc/cmtpd/cmtpd.toml
                - --key=/run/fleet/fleet.key
                - --nodes={name}.{{ $name }}-pods.{{ .Release.Namespace }}.svc:9433
              {{- with .Values.fleet.envSecret | default .Values.envSecret }}
              envFrom: [{secretRef: {name: {{ . | quote }}}}]
              {{- end }}
              env: {{ .Values.extraEnv | default list | toJson }}
              volumeMounts:
                - {name: config, mountPath: /etc/cmtpd, readOnly: true}
                - {name: key, mountPath: /run/fleet, readOnly: true}
          volumes:
            - {{ include "cmtpd.configVolume" . | fromYaml | toJson }}
            - name: key
              secret:
                secretName: {{ .Values.fleet.keySecret | quote }}
                items: [{key: fleet.key, path: fleet.key}]
                defaultMode: 0440
{{- end }}
