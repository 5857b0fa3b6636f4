{{- $cluster := eq .Values.mode "cluster" }}
{{- $fleet := eq .Values.mode "fleet" }}
{{- $udp := include "cmtpd.hasUdp" . }}
{{- $https := include "cmtpd.httpsPort" . }}
{{- $name := include "cmtpd.name" . }}
{{- $pod := include "cmtpd.podValues" (list . "node") | fromJson }}
{{- $stoppedPod := kindIs "string" .Values.maintenance | ternary .Values.maintenance "" }}
{{- $delay := div (include "cmtpd.config" . | fromToml | dig "https" "stop-delay-ms" 0 | add 999) 1000 }}
{{- $domain := printf "%s-pods.%s.svc" $name .Release.Namespace -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  {{- include "cmtpd.metadata" (list . dict) | nindent 2 }}
spec:
  serviceName: {{ $name }}-pods
  {{- if not $fleet }}
  replicas: {{ $cluster | ternary 3 1 }}
  {{- else if not (or (.Values.autoscaling).enabled (kindIs "invalid" .Values.fleet.replicas)) }}
  replicas: {{ .Values.fleet.replicas | int }}
  {{- else }}
  {{- /* If an upgrade drops the field, Kubernetes sets it to 1. */}}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  replicas: {{ .spec.replicas }}
  {{- end }}
  {{- end }}
  {{- if $stoppedPod }}
  # The other pods keep running.
  updateStrategy: {type: OnDelete}
  {{- else }}
  # This is the default. Helm can remove only a field that it has set, and OnDelete allows no rollingUpdate.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  {{- end }}
  # A cluster forms only when all its pods run. This can't be changed later, so a single node has it too.
  podManagementPolicy: Parallel
  {{- if $cluster }}
  minReadySeconds: 10
  {{- end }}
  selector:
    matchLabels:
      {{- include "cmtpd.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{ toJson $pod.podLabels }}
      # The configuration is part of the template, so that a change restarts the pods.
      annotations: {{ set $pod.podAnnotations "cmtpd.toml" (include "cmtpd.config" .) | toJson }}
    spec:
      {{- include "cmtpd.pod" $pod | nindent 6 }}
      # After the stop delay, the node finishes its calls, and then its uploads.
      terminationGracePeriodSeconds: {{ add $delay 100 }}
      {{- if .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson .Values.topologySpreadConstraints }}
      {{- else if or $cluster $fleet }}
      topologySpreadConstraints:
        {{- range $key, $action := dict "kubernetes.io/hostname" ($cluster | ternary "DoNotSchedule" "ScheduleAnyway") "topology.kubernetes.io/zone" "ScheduleAnyway" }}
        - topologyKey: {{ $key }}
          whenUnsatisfiable: {{ $action }}
          maxSkew: 1
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              {{- include "cmtpd.selector" $ | nindent 14 }}
        {{- end }}
      {{- end }}
      containers:
        - name: cmtpd
          {{- include "cmtpd.container" $pod | nindent 10 }}
          {{- $idle := "trap 'exit 0' TERM; sleep infinity & wait" }}
          {{- if include "cmtpd.isStopped" . }}
          command: [sh, -c]
          args: [{{ quote $idle }}]
          {{- else }}
          {{- if $stoppedPod }}
          command: [sh, -c, {{ printf "[ \"$POD_NAME\" = %s ] || exec cmtpd serve \"$@\"; %s" $stoppedPod $idle | quote }}, sh]
          {{- else }}
          command: [cmtpd, serve]
          {{- end }}
          args:
            - --listen={{ empty $udp | ternary "127.0.0.1" "0.0.0.0" }}:4433
            - --http=0.0.0.0:9433
            {{- if .Values.tunnel }}
            - --tunnel
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ . | toJson }}
            {{- end }}
          {{- end }}
          env:
            - {name: CMTPD_CONFIG, value: /etc/cmtpd/cmtpd.toml}
            # The volume's root belongs to root, and may have lost+found.
            - {name: CMTPD_DATA, value: /var/lib/cmtpd/node}
            {{- if not (or $fleet (contains "CMTPD_CREATE_UNTIL" (toJson .Values.extraEnv))) }}
            - name: CMTPD_CREATE_UNTIL
              valueFrom: {configMapKeyRef: {name: {{ $name }}-installed, key: create-until}}
            {{- end }}
            {{- if or $cluster $stoppedPod }}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- end }}
            {{- if $cluster }}
            - name: CMTPD_MEMBER_ADDRESS
              value: $(POD_NAME).{{ $domain }}
            - name: CMTPD_MEMBERS
              value: {{ $name }}-0.{{ $domain }},{{ $name }}-1.{{ $domain }},{{ $name }}-2.{{ $domain }}
            - {name: CMTPD_JOIN_SECRET_FILE, value: /run/join/secret}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ . | toJson }}
            {{- end }}
          ports:
            {{- if $udp }}
            - {name: quic, protocol: UDP, containerPort: 4433}
            {{- end }}
            - {name: metrics, containerPort: 9433}
            {{- if $cluster }}
            - {name: members, protocol: UDP, containerPort: 4434}
            {{- end }}
            {{- if $https }}
            - {name: {{ include "cmtpd.httpsName" . }}, containerPort: {{ $https }}}
            {{- end }}
          {{- /* None by default: the node exits if its disk fails, and a restart fixes no other cause of a 503. */}}
          {{- range $key, $probe := pick .Values "livenessProbe" "startupProbe" }}
          {{- if and $probe (not $.Values.maintenance) }}
          {{ $key }}: {{ toJson $probe }}
          {{- end }}
          {{- end }}
          readinessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            {{- if and $delay (include "cmtpd.isLocal" .Values.service.https) }}
            # /healthz fails during the stop delay, but kube-proxy uses a terminating pod only while it is ready.
            failureThreshold: {{ div $delay 2 | add 3 }}
            {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/cmtpd}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/cmtpd/cmtpd.toml, subPath: cmtpd.toml, readOnly: true}
            {{- if .Values.policies }}
            - {name: policies, mountPath: /etc/cmtpd/policies, readOnly: true}
            {{- end }}
            {{- if $cluster }}
            - {name: join, mountPath: /run/join, readOnly: true}
            {{- end }}
            {{- include "cmtpd.mounts" $pod | indent 12 }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {{ include "cmtpd.configVolume" . | fromYaml | toJson }}
        {{- if .Values.policies }}
        - {name: policies, configMap: {name: {{ $name }}-policies}}
        {{- end }}
        {{- if $cluster }}
        - name: join
          secret:
            secretName: {{ .Values.joinSecret | quote }}
            items: [{key: secret, path: secret}]
            defaultMode: 0440
        {{- end }}
        {{- include "cmtpd.volumes" $pod | indent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- range $key, $value := pick .Values.storage "labels" "annotations" }}
        {{- with $value }}
        {{ $key }}: {{ toJson . }}
        {{- end }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
