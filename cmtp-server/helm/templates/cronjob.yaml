{{- /* The maintenance job of a fleet. It is the only pod with the fleet's key. */}}
{{- if eq .Values.mode "fleet" }}
{{- $pod := include "cmtpd.podValues" (list . "job") | fromJson }}
{{- $name := include "cmtpd.name" . -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-maintain
  {{- include "cmtpd.metadata" (list . dict) | nindent 2 }}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  # Without this, the controller stops for good after 100 missed runs.
  startingDeadlineSeconds: 120
  jobTemplate:
    metadata:
      labels: {{ toJson $pod.podLabels }}
    spec:
      # The next run is the retry.
      backoffLimit: 0
      activeDeadlineSeconds: 600
      template:
        metadata:
          labels: {{ toJson $pod.podLabels }}
          annotations: {{ set $pod.podAnnotations "cmtpd.toml" (include "cmtpd.config" .) | toJson }}
        spec:
          {{- include "cmtpd.pod" $pod | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: maintain
              {{- include "cmtpd.container" $pod | nindent 14 }}
              command: [cmtpd, fleet, maintain]
              args:
                - --config=/etc/cmtpd/cmtpd.toml
                - --key=/run/fleet/fleet.key
                - --nodes={name}.{{ $name }}-pods.{{ .Release.Namespace }}.svc:9433
                {{- with .Values.fleet.retireAfter }}
                - --retire-after={{ . }}
                {{- end }}
              env:
                {{- if not (contains "CMTPD_CREATE_UNTIL" (toJson $pod.extraEnv)) }}
                - name: CMTPD_CREATE_UNTIL
                  valueFrom: {configMapKeyRef: {name: {{ $name }}-installed, key: create-until}}
                {{- end }}
                {{- range $pod.extraEnv }}
                - {{ . | toJson }}
                {{- end }}
              volumeMounts:
                - {name: config, mountPath: /etc/cmtpd, readOnly: true}
                - {name: key, mountPath: /run/fleet, readOnly: true}
                {{- include "cmtpd.mounts" $pod | indent 16 }}
          volumes:
            - {{ include "cmtpd.configVolume" . | fromYaml | toJson }}
            - name: key
              secret:
                secretName: {{ .Values.fleet.keySecret | quote }}
                items: [{key: fleet.key, path: fleet.key}]
                defaultMode: 0440
            {{- include "cmtpd.volumes" $pod | indent 12 }}
{{- end }}
