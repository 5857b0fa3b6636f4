{{- /* Rejects values that would install, and then fail or expose the node. This renders nothing. */}}
{{- $name := include "cmtpd.name" . }}
{{- $config := include "cmtpd.config" . | fromToml }}
{{- $https := .Values.service.https }}

{{- /* Kubernetes appends 11 characters to the name, in a label of at most 63. */}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" $name) }}
{{- fail "the release's name must start with a letter, and have at most 52 letters, digits and hyphens" }}
{{- end }}

{{- if or $config.listen $config.data (dig "http" "listen" "" $config) }}
{{- fail "config: remove listen, data and http.listen, because the chart sets them" }}
{{- end }}

{{- /* Annotations may ask a load balancer to terminate TLS. */}}
{{- if and (dig "https" "plain" false $config) (ne $https.type "ClusterIP") (not $https.annotations) }}
{{- fail "https.plain would publish API keys without encryption; set service.https.type to ClusterIP" }}
{{- end }}

{{- if and (dig "https" "plain" false $config) ($https.spec).externalIPs }}
{{- fail "https.plain would publish API keys without encryption; remove service.https.spec.externalIPs" }}
{{- end }}

{{- range $kind, $service := .Values.service }}
{{- range $key, $_ := pick ($service.spec | default dict) "type" "selector" "ports" }}
{{- fail (printf "remove service.%s.spec.%s; the Service takes type, port and nodePort beside spec" $kind $key) }}
{{- end }}
{{- end }}

{{- if (.Values.ingress).enabled }}
{{- if eq .Values.mode "cluster" }}
{{- fail "a cluster can't have an Ingress, because only its leader serves HTTPS" }}
{{- else if not (hasKey $config "https") }}
{{- fail "config: an Ingress needs the table [https]" }}
{{- else if not (or .Values.ingress.tls .Values.ingress.annotations) }}
{{- fail "the Ingress would publish API keys without encryption; set ingress.tls, or your controller's annotation for TLS" }}
{{- end }}
{{- end }}

{{- if and .Values.tunnel (not (hasKey $config "https")) }}
{{- fail "config: tunnel needs the table [https]" }}
{{- end }}

{{- /* The Services, the disruption budget and the network policy select pods by these labels. */}}
{{- range list .Values.commonLabels .Values.podLabels (.Values.job).podLabels (.Values.hook).podLabels }}
{{- range $label, $_ := pick (. | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
{{- fail (printf "remove the label %s, because the chart sets it" $label) }}
{{- end }}
{{- end }}

{{- if and .Values.maintenance (kindIs "string" .Values.maintenance) }}
{{- $numbers := get (dict "single" "0" "cluster" "[0-2]" "fleet" "0|[1-9][0-9]*") .Values.mode }}
{{- if not (regexMatch (printf "^%s-(%s)$" $name $numbers) .Values.maintenance) }}
{{- fail (printf "maintenance is %q; expected true, or the name of a pod, such as %s-0" .Values.maintenance $name) }}
{{- end }}
{{- end }}

{{- if and (.Values.autoscaling).enabled (ne .Values.mode "fleet") }}
{{- fail "autoscaling needs mode: fleet, because further pods would be other nodes" }}
{{- end }}

{{- if and $config.fleet (ne .Values.mode "fleet") }}
{{- fail "config has [fleet]; set mode: fleet, which runs its maintenance job" }}
{{- end }}

{{- if eq .Values.mode "fleet" }}
{{- $mounted := append (.Values.secrets | default list) .Values.envSecret }}
{{- range .Values.extraVolumes }}
{{- $mounted = append $mounted (.secret).secretName }}
{{- range (.projected).sources }}{{ $mounted = append $mounted (.secret).name }}{{ end }}
{{- end }}
{{- if not .Values.fleet.keySecret }}
{{- fail "a fleet needs fleet.keySecret, the name of a Secret with the key `fleet.key`" }}
{{- else if has .Values.fleet.keySecret $mounted }}
{{- fail "remove the fleet's key from `secrets`, `envSecret` and `extraVolumes`, because every node would have it" }}
{{- else if not (and $config.fleet $config.archive (hasKey $config "https")) }}
{{- fail "config: a fleet needs the tables [fleet], [archive] and [https]" }}
{{- else if $config.fleet.name }}
{{- fail "config: remove fleet.name, because each node has the name of its pod" }}
{{- else if dig "https" "acme" "" $config }}
{{- fail "a fleet can't use ACME; set cert and key under [https]" }}
{{- else if gt (len $name) 43 }}
{{- fail "the release's name must have at most 43 characters, because that of a CronJob is limited" }}
{{- end }}
{{- else if eq .Values.mode "cluster" }}
{{- if not .Values.joinSecret }}
{{- fail "a cluster needs joinSecret, the name of a Secret with the key `secret`" }}
{{- else if not .Values.policies }}
{{- fail "a cluster needs the value policies, so that every member has the files" }}
{{- else if dig "https" "acme" "" $config }}
{{- fail "a cluster can't use ACME; set cert and key under [https]" }}
{{- else if ne $https.type "ClusterIP" }}
{{- fail "a cluster has no HTTPS Service, because only its leader serves HTTPS; set service.https.type to ClusterIP" }}
{{- end }}
{{- else if and (not (include "cmtpd.isStopped" .)) (lookup "policy/v1" "PodDisruptionBudget" .Release.Namespace $name) }}
{{- fail "this release is a cluster or a fleet, and can't continue with one pod; pass the values with its mode" }}
{{- end }}
