{{- $cluster := eq .Values.mode "cluster" }}
{{- $https := include "cmtpd.httpsPort" . }}
{{- $name := .Release.Name }}
{{- $domain := printf "%s-pods.%s.svc" $name .Release.Namespace }}
{{- /* Kubernetes appends 11 characters to the name, in a label of at most 63. */}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" $name) }}
{{- fail "the release's name must start with a letter, and have at most 52 letters, digits and hyphens" }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "cmtpd.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-pods
  replicas: {{ $cluster | ternary 3 1 }}
  # A cluster forms only when all its pods run. This can't be changed later, so a single node has it too.
  podManagementPolicy: Parallel
  minReadySeconds: {{ $cluster | ternary 10 0 }}
  selector:
    matchLabels:
      {{- include "cmtpd.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "cmtpd.selector" . | nindent 8 }}
      annotations:
        checksum/config: {{ include "cmtpd.config" . | sha256sum | quote }}
        {{- with omit .Values.podAnnotations "checksum/config" | default dict }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      # A Service named cmtpd would otherwise set variables that start with CMTPD_.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 75
      imagePullSecrets: {{ .Values.imagePullSecrets | toJson }}
      nodeSelector: {{ .Values.nodeSelector | toJson }}
      tolerations: {{ .Values.tolerations | toJson }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 100
        runAsGroup: 101
        fsGroup: 101
        # Otherwise each start makes the keys readable by the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- if $cluster }}
      topologySpreadConstraints:
        {{- range $key, $action := dict "kubernetes.io/hostname" "DoNotSchedule" "topology.kubernetes.io/zone" "ScheduleAnyway" }}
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
          image: {{ printf "%s:%s" (required "set image.repository to your build of the Containerfile" .Values.image.repository) (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [cmtpd, serve]
          args:
            - --config=/etc/cmtpd/cmtpd.toml
            - --listen=0.0.0.0:4433
            - --http=0.0.0.0:9433
            {{- range .Values.extraArgs }}
            - {{ . | toJson }}
            {{- end }}
          env:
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
            - {name: quic, protocol: UDP, containerPort: 4433}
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
          resources: {{ .Values.resources | toJson }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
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
            {{- range $number, $secret := .Values.secrets }}
            - {name: secret-{{ $number }}, mountPath: /run/secrets/{{ $secret }}, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: config, configMap: {name: {{ $name | quote }}}}
        {{- if .Values.policies }}
        - {name: policies, configMap: {name: {{ $name }}-policies}}
        {{- end }}
        {{- if $cluster }}
        - name: join
          secret:
            secretName: {{ required "a cluster needs joinSecret, the name of a Secret with the key `secret`" .Values.joinSecret | quote }}
            items: [{key: secret, path: secret}]
            defaultMode: 0440
        {{- end }}
        {{- range $number, $secret := .Values.secrets }}
        - {name: secret-{{ $number }}, secret: {secretName: {{ $secret | quote }}, defaultMode: 0440}}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
