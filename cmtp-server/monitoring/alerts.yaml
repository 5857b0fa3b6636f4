# Alerts for CMTP nodes. In prometheus.yml:
#
#   rule_files: [alerts.yaml]
#   scrape_configs:
#     - job_name: cmtpd
#       static_configs: [{targets: ["127.0.0.1:9433"]}]   # cmtpd serve --http 127.0.0.1:9433
#     - job_name: cmtpd-door                              # only for a shared door
#       static_configs: [{targets: ["127.0.0.1:9434"]}]   # cmtpd door --http 127.0.0.1:9434
#
# /metrics describes each metric. /healthz and `cmtpd status` report the current problems.

groups:
  - name: cmtpd
    rules:
      - alert: CmtpdDown
        expr: up{job="cmtpd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: The node is not running, or not at the scraped address. A node exits if its journal fails; check its log.

      # A fleet's new node waits for up to two minutes, so CmtpdFleetNodeWaits covers the nodes with an archive.
      - alert: CmtpdRefusesRequests
        expr: cmtpd_healthy == 0 unless (cmtpd_archive_lag unless cmtpd_cluster_has_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting requests"
          description: "Run `cmtpd status` to see the cause."

      - alert: CmtpdWarns
        expr: cmtpd_warnings > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has warnings ({{ $value }})"
          description: "Run `cmtpd status` to list them. A restart does not fix them."

      - alert: CmtpdJournalFailing
        expr: cmtpd_journal_writable == 0
        labels: {severity: critical}
        annotations:
          summary: The journal of {{ $labels.instance }} is not writable
          description: The disk is full or unresponsive, or the limit on open files is too low. The node rejects every request that it can't journal.

      - alert: CmtpdDiskNearlyFull
        expr: cmtpd_disk_free_bytes / cmtpd_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free"
          description: The node rejects requests once the disk is full.

      # This includes errors from the services that the node routes to.
      - alert: CmtpdErrorRate
        expr: |
          sum by (instance) (rate(cmtpd_requests_total{status="5xx"}[5m]))
            / sum by (instance) (rate(cmtpd_requests_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the responses of {{ $labels.instance }} are server errors"
          description: "Start the node with `cmtpd serve --access-log` to log each response."

      - alert: CmtpdBusAway
        expr: cmtpd_bus_connected == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost its connection to NATS"
          description: Requests to NATS services are rejected. See docs/operations/nats.md.

      - alert: CmtpdLogStands
        expr: cmtpd_log_lag > 0 and changes(cmtpd_log_length[10m]) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The transparency log of {{ $labels.instance }} has stopped growing
          description: "Entries not covered by a checkpoint: {{ $value }}. Check the node's log for the cause."

      - alert: CmtpdLogNotCosigned
        expr: max_over_time(cmtpd_log_cosigned[10m]) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.witness }} is not cosigning the log of {{ $labels.instance }}"
          description: The witness is unreachable, or has seen a different version of the log. Check the node's log for the cause.

      # Expired tokens are excluded, because clients send them after waking from sleep.
      - alert: CmtpdBadTokens
        expr: |
          sum by (instance) (
            rate(cmtpd_refusals_total{reason=~"token-.+|proof|exhausted|bad-address", reason!="token-outside-times"}[5m])
          ) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} receives {{ $value | humanize }} invalid tokens per second"
          description: An attacker may be guessing tokens, or clients still use tokens from before a key rotation. See docs/operations/incidents.md.

      - alert: CmtpdDoorDown
        expr: up{job="cmtpd-door"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The shared door {{ $labels.instance }} is not responding
          description: The door is not running, or not at the scraped address. Check its log.

      # A node's gateway and a shared door export the metrics of the next six rules.
      # A cluster's followers are never ready, and neither is a node that waits for its fleet.
      - alert: CmtpdHttpsNotReady
        expr: cmtp_door_ready == 0 unless cmtpd_cluster_is_leader == 0 unless (cmtpd_healthy == 0 and cmtpd_archive_lag)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot serve HTTPS calls"
          description: The cause is in /healthz on the scraped address.

      - alert: CmtpdHttpsCertificateFailing
        expr: cmtp_door_certificate_current == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A certificate of {{ $labels.instance }} is missing, invalid or expired
          description: Check the log for the cause. See docs/gateway/https.md.

      # Lower the threshold if your certificates last under a month.
      - alert: CmtpdHttpsCertificateExpires
        expr: cmtp_door_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left
          description: Replace its files. With ACME, run `cmtpd status` to see why the renewal fails.

      # This includes the API's own errors.
      - alert: CmtpdHttpsErrorRate
        expr: |
          sum by (instance) (rate(cmtp_door_requests_total{status=~"5.."}[5m]))
            / sum by (instance) (rate(cmtp_door_requests_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the HTTPS responses of {{ $labels.instance }} are server errors"
          description: "Check the upstreams. `--access-log` logs each response."

      - alert: CmtpdHttpsRejectsUsers
        expr: sum by (instance, status) (rate(cmtp_door_requests_total{status=~"401|429"}[5m])) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} responds with {{ $labels.status }} {{ $value | humanize }} times per second"
          description: "A client has invalid credentials, or exceeds its limits. `--access-log` shows its address."

      - alert: CmtpdHttpsRejectsConnections
        expr: rate(cmtp_door_rejected_connections_total[5m]) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects {{ $value | humanize }} connections per second"
          description: Clients exceed a connection limit, or fail the TLS handshake. Check the log for the cause.

      # Only a node with an archive exports cmtpd_archive_lag. A busy node always has some lag, so this compares the
      # archive with the journal of two minutes ago.
      - alert: CmtpdArchiveBehind
        expr: cmtpd_archive_lag > 0 and cmtpd_journal_length - cmtpd_archive_lag < cmtpd_journal_length offset 2m
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: The archive lacks {{ $value | humanize }} entries of {{ $labels.instance }}
          description: "A lost disk would lose them, and erasures wait. `cmtpd status` gives the cause. See docs/operations/troubleshooting.md."

      - alert: CmtpdFleetNodeWaits
        expr: cmtpd_healthy == 0 and cmtpd_journal_writable == 1 and cmtpd_archive_lag unless cmtpd_cluster_has_leader
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not serve, because it waits for its fleet or its archive"
          description: "The job has not certified it, or the storage is unreachable. Run `cmtpd fleet status`."

      # This needs kube-state-metrics, and the label `namespace` on the nodes' metrics, which a ServiceMonitor adds.
      - alert: CmtpdFleetJobFailing
        expr: |
          time() - (kube_cronjob_status_last_successful_time{cronjob=~".+-maintain"} or kube_cronjob_created{cronjob=~".+-maintain"}) > 600
            and on (namespace) cmtpd_archive_lag
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.namespace }}/{{ $labels.cronjob }} has not succeeded for {{ $value | humanizeDuration }}
          description: "New nodes wait, and so do erasure and retention for retired nodes. Read its log, and run `cmtpd fleet status`."

      # Only a node with peers exports the metrics of the next two rules.
      - alert: CmtpdPeerDown
        expr: cmtpd_peer_up == 0 and cmtpd_peer_forked == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no link to its peer {{ $labels.peer }}"
          description: "Calls to the peer are rejected. Run `cmtpd peer list` to see the cause."

      - alert: CmtpdPeerLogForked
        expr: cmtpd_peer_forked == 1
        labels: {severity: critical}
        annotations:
          summary: The log of {{ $labels.peer }} contradicts a checkpoint that {{ $labels.instance }} has seen
          description: Calls to the peer are rejected until you accept its log. See docs/quic/mesh.md.

      # Only the members of a cluster export the metrics below. Scrape every member.
      - alert: CmtpdClusterNoLeader
        expr: cmtpd_cluster_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
          description: A majority of the voters is down, or this member is cut off or was removed. See docs/operations/cluster.md.

      - alert: CmtpdClusterQuorumAtRisk
        expr: 2 * (cmtpd_cluster_voters_reachable - 1) <= cmtpd_cluster_voters and cmtpd_cluster_voters > 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: One more failure stops the cluster that {{ $labels.instance }} leads
          description: "Run `cmtpd cluster status`. Start or replace the missing voters."

      - alert: CmtpdClusterMemberProblem
        expr: cmtpd_cluster_member_problem == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.member }} of the cluster that {{ $labels.instance }} leads has a problem
          description: "`cmtpd cluster status` gives the cause. See docs/operations/cluster.md."

      - alert: CmtpdClusterMemberLags
        expr: cmtpd_cluster_lag > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Member {{ $labels.member }} is {{ $value | humanize }} entries behind {{ $labels.instance }}
          description: The member is down, its disk or network is slow, or it is still copying the journal.

      - alert: CmtpdClusterFrequentElections
        expr: changes(cmtpd_cluster_term[15m]) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value }} elections in 15 minutes"
          description: Each election interrupts all clients. Check the members' network, disks, clocks and CPU load.
