{{- $cluster := eq .Values.mode "cluster" }}
{{- $fleet := eq .Values.mode "fleet" }}
{{- $https := include "cmtpd.httpsPort" . }}
{{- $name := include "cmtpd.name" . }}
{{- $domain := printf "%s-pods.%s.svc" $name .Release.Namespace -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "cmtpd.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-pods
  {{- if not $fleet }}
  replicas: {{ $cluster | ternary 3 1 }}
  {{- else if not (kindIs "invalid" .Values.fleet.replicas) }}
  replicas: {{ .Values.fleet.replicas | int }}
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
      labels:
        {{- include "cmtpd.selector" . | nindent 8 }}
      # The configuration is part of the template, so that a change restarts the pods.
      {{- $config := dict "cmtpd.toml" (include "cmtpd.config" .) }}
      annotations: {{ merge $config (.Values.podAnnotations | default dict) | toJson }}
    spec:
      {{- include "cmtpd.pod" . | nindent 6 }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      # The node finishes its calls, and then its uploads.
      terminationGracePeriodSeconds: 100
      {{- if or $cluster $fleet }}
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
          {{- include "cmtpd.container" . | nindent 10 }}
          {{- if .Values.maintenance }}
          command: [sh, -c]
          args: ["trap 'exit 0' TERM; sleep infinity & wait"]
          {{- else }}
          command: [cmtpd, serve]
          args:
            - --listen={{ $fleet | ternary "127.0.0.1" "0.0.0.0" }}:4433
            - --http=0.0.0.0:9433
            {{- range .Values.extraArgs }}
            - {{ . | toJson }}
            {{- end }}
          {{- end }}
          {{- if $fleet }}
          # Load balancers send new calls for a few seconds after a pod's deletion.
          lifecycle:
            preStop: {exec: {command: [sleep, "5"]}}
          {{- end }}
          {{- with .Values.envSecret }}
          envFrom: [{secretRef: {name: {{ . | quote }}}}]
          {{- end }}
          env:
            - {name: CMTPD_CONFIG, value: /etc/cmtpd/cmtpd.toml}
            # The volume's root belongs to root, and may have lost+found.
            - {name: CMTPD_DATA, value: /var/lib/cmtpd/node}
            {{- if $cluster }}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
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
            {{- if not $fleet }}
            - {name: quic, protocol: UDP, containerPort: 4433}
            {{- end }}
            - {name: metrics, containerPort: 9433}
            {{- if $cluster }}
            - {name: members, protocol: UDP, containerPort: 4434}
            {{- end }}
            {{- if $https }}
            - {name: {{ include "cmtpd.httpsName" . }}, containerPort: {{ $https }}}
            {{- end }}
          # No liveness probe: the node exits if its disk fails, and a restart fixes no other cause of a 503.
          # A start may also take long, to rebuild the index.
          readinessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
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
            {{- include "cmtpd.secretMounts" . | indent 12 }}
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
        {{- range $number, $secret := .Values.secrets }}
        - {name: secret-{{ $number }}, secret: {secretName: {{ $secret | quote }}, defaultMode: 0440}}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
