# Prometheus alert rules for Curfew. docs/run/monitoring.md explains how to load them.
#
# The rules expect scrape jobs whose names begin with `curfew`: one for each cluster and one for its verifiers.
# `critical` means that users are affected or soon will be. `warning` means that you should act within a day. Rules with
# `for: 0s` already cover several minutes in their expression.
#
# After a change, test the rules with: promtool test rules alerts-test.yaml

groups:
  - name: curfew-nodes
    interval: 5s
    rules:
      - alert: CurfewProcessDown
        expr: up{job=~"curfew.*"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not responding to Prometheus scrapes."
          description: "Run `systemctl start curfew` on that machine. If the process exits again, check `journalctl -u curfew` for the cause."
          runbook: docs/run/troubleshooting.md#the-node-does-not-start

      # To accept a finding, exclude it here, as in name!="backup_missing".
      - alert: CurfewFinding
        expr: max by (job, name, level) (curfew_findings{level!="ok"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.job }} reports the {{ $labels.level }} {{ $labels.name }}."
          description: "Run `curfew doctor` on a node for the cause and the fix."
          runbook: docs/run/monitoring.md#prometheus-and-grafana

      - alert: CurfewNodeStale
        expr: curfew_raft_fresh == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting reads because it may have missed recent revocations."
          description: "Run `curl 'http://127.0.0.1:7401/readyz?verbose'` on that machine to see which checks are failing and how to fix them."
          runbook: docs/run/troubleshooting.md#the-node-does-not-become-ready

      # A leader that has lost its followers keeps the role but is not fresh. If all nodes are down, this expression
      # identifies the cluster from earlier samples for an hour. After that, only CurfewProcessDown keeps firing.
      - alert: CurfewNoLeader
        expr: >-
          count by (job) (count_over_time(curfew_raft_fresh[1h]))
          unless on (job) (max by (job) (curfew_raft_role{role="leader"} * on (job, instance) curfew_raft_fresh) == 1)
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.job }} has no leader and is rejecting writes."
          description: "Run `curfew cluster status` on a machine with a running node, and start the unreachable nodes. A majority of the voters must be running."
          runbook: docs/run/troubleshooting.md#requests-fail

      # Only the leader reports the failure tolerance. A single-voter cluster is excluded because it never has a spare.
      - alert: CurfewNoSpareNode
        expr: max by (job) (curfew_raft_failure_tolerance) == 0 and max by (job) (curfew_raft_voters) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.job }} will lose quorum and stop accepting logins if one more node fails."
          description: "Run `curfew cluster status` to see which node is not responding and how to fix it."
          runbook: docs/run/cluster.md#how-many-machines-may-fail

      - alert: CurfewLeaderUnstable
        expr: max by (job) (increase(curfew_raft_leader_changes_total[10m])) > 3
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.job }} has changed more than 3 times in 10 minutes."
          description: "Run `journalctl -u curfew` on each machine to see why the leader stepped down. Look for network problems or a slow disk."
          runbook: docs/run/cluster.md#leadership

      - alert: CurfewMemberBehind
        expr: curfew_raft_replication_lag_entries > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} is {{ $value | humanize }} log entries behind the leader."
          description: "Run `curfew cluster status` to see whether the node is catching up. If it is not, check its disk and network."
          runbook: docs/run/cluster.md#snapshots

      - alert: CurfewClockWrong
        expr: curfew_raft_clock_stepped == 1 or abs(curfew_raft_clock_offset_seconds) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock on {{ $labels.instance }} differs from cluster time."
          description: "Run `timedatectl` on that machine and correct the clock. For other fixes, run `curl 'http://127.0.0.1:7401/readyz?verbose'`."
          runbook: docs/run/troubleshooting.md#the-clock-is-wrong

      # The value is 0 unless free space is falling steadily.
      - alert: CurfewDiskFilling
        expr: curfew_store_full_in_seconds > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "At the current rate, the disk on {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}."
          description: "Run `du` on that machine to find what is growing on the file system that contains the data directory. Free up space or enlarge the disk."
          runbook: docs/run/troubleshooting.md#the-disk-is-filling

      # Twice the default of store.free_space_floor_bytes, in bytes.
      - alert: CurfewDiskAlmostFull
        expr: curfew_store_free_bytes < 2 * 67108864
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of free disk space and will soon reject writes."
          description: "Run `df -h` on that machine, and free up space on the file system that contains the data directory."
          runbook: docs/run/troubleshooting.md#the-disk-is-full

      # The metric resets when a node restarts, so this expression looks back two days.
      - alert: CurfewBackupMissing
        expr: time() - max by (job) (max_over_time(curfew_backup_last_success_timestamp_seconds[2d])) > 25 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No node in {{ $labels.job }} has created a backup in the last 25 hours."
          description: "Run `curfew backup --out FILE` now. If backups are scheduled, check `journalctl -u curfew` to see why they failed."
          runbook: docs/run/backup.md#monitor-backups

      - alert: CurfewBackupLags
        expr: curfew_backup_lag_seconds > 30
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports that the backup archive is more than 30 seconds behind."
          description: "A restore would lose later logins and undo later logouts. Run `curfew doctor` to see why the node cannot write to its backup directory or bucket."
          runbook: docs/run/backup.md#monitor-backups

      - alert: CurfewBackupHasGap
        expr: curfew_backup_gap == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The archive in the backup destination of {{ $labels.instance }} has a gap."
          description: "A restore would not be able to keep sessions active. The node repairs the archive automatically; if that fails, check `journalctl -u curfew`."
          runbook: docs/run/backup.md#monitor-backups

      - alert: CurfewTwoClusters
        expr: max_over_time(curfew_other_cluster_seen[5m]) == 1
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has detected a second cluster. Old cluster: {{ $labels.old }}."
          description: "Revocations in one cluster do not reach the other. Run `curfew doctor` to see both cluster IDs, and stop the old cluster."
          runbook: docs/run/disaster-recovery.md#two-clusters-are-running

      - alert: CurfewConnectionsFull
        expr: increase(curfew_connections_closed_total{reason="full"}[5m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.listener }} listener on {{ $labels.instance }} is closing idle connections to make room for new ones."
          description: "Configure clients to close unused connections, or raise the open file limit with `systemctl edit curfew`."
          runbook: docs/reference/policy.md#requests

      # The value is 0 if the certificate's expiration time can't be read.
      - alert: CurfewCertificateExpires
        expr: curfew_certificate_expiration_timestamp_seconds - time() < 14 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The certificate for the {{ $labels.listener }} listener on {{ $labels.instance }} expires in less than 14 days."
          description: "Replace the certificate files, which the node reloads automatically, and verify them with `curfew config check`. If you use node.tls, check the log to see why renewal is failing."
          runbook: docs/run/node.md#tls

      - alert: CurfewCaExpires
        expr: curfew_ca_expiration_timestamp_seconds - time() < 180 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The CA certificate used by {{ $labels.instance }} expires in less than 180 days."
          description: "Replace the CA, starting with `curfew ca add`. Every client needs the new CA file."
          runbook: docs/run/secrets.md#the-ca

      - alert: CurfewLogLinesDropped
        expr: increase(curfew_log_lines_dropped_total[5m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is dropping log lines because the process that reads its standard error is too slow."
          description: "Check the log collector, for example with `systemctl status systemd-journald`."
          runbook: docs/run/monitoring.md#logs

      # /readyz is excluded because its 503 responses are intentional.
      - alert: CurfewRequestsFail
        expr: >-
          sum by (job, instance) (rate(curfew_http_requests_total{status=~"5..", route!="/readyz"}[5m]))
          / sum by (job, instance) (rate(curfew_http_requests_total{route!="/readyz"}[5m])) > 0.01
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is returning a 5xx status for {{ $value | humanizePercentage }} of requests."
          description: "Run `journalctl -u curfew` on that machine, and look up the error code of the failed requests."
          runbook: docs/run/troubleshooting.md#requests-fail

      # In a cluster that spans regions, raise the threshold to more than twice the longest round-trip time.
      - alert: CurfewWritesSlow
        expr: histogram_quantile(0.99, rate(curfew_raft_commit_seconds_bucket[5m])) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than 1% of the writes through {{ $labels.instance }} take longer than 250 ms."
          description: "Run `curfew cluster status`, and compare the disk, network, and application panels of the dashboard."
          runbook: docs/run/troubleshooting.md#requests-are-slow

      - alert: CurfewFeedResync
        expr: increase(curfew_feed_resyncs_total[5m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not resume a subscriber's feed, so the subscriber must fetch all revocations again."
          description: "Run `curfew cluster status` to see whether a node is behind. If none is, check the subscriber's log to see why it was disconnected."
          runbook: docs/reference/policy.md#revocations-and-the-feed

      - alert: CurfewRevocationNotAcknowledged
        expr: increase(curfew_revocation_confirms_total{path="timer"}[10m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "A node or verifier did not acknowledge a revocation, which delayed a request to {{ $labels.instance }}."
          description: "Run `curfew cluster status` and start any unreachable nodes. The `waited_for` field in the response identifies the verifier."
          runbook: verifier/docs/confirmation.md#the-response-to-a-confirmed-revocation

      # One day more than the default key_rotation_seconds. If you change that policy setting, change this value too.
      - alert: CurfewSigningKeyOld
        expr: min by (job) (curfew_keys_signer_age_seconds) > 2592000 + 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The signing key of {{ $labels.job }} is overdue for rotation."
          description: "Run `curfew keys rotate`. If the command fails, its output explains why."
          runbook: docs/run/secrets.md#signing-keys

      - alert: CurfewWithdrawnKeyUsed
        expr: increase(curfew_jwt_rejected_total{reason="withdrawn_key"}[5m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "A client is still sending {{ $labels.instance }} JWTs that were signed with a withdrawn key."
          description: "Identify the client, because it may be an attacker. Run `curfew keys list` to see when the key was withdrawn."
          runbook: docs/run/secrets.md#a-signing-key-has-leaked

      - alert: CurfewCapacityLow
        expr: max by (job, limit) (curfew_capacity_used_ratio) >= 0.8
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.job }} has used {{ $value | humanizePercentage }} of {{ $labels.limit }}."
          description: "Run `curfew doctor` to see the largest consumer and the remedy."
          runbook: docs/reference/policy.md#capacity

      - alert: CurfewSessionsAlmostFull
        expr: max by (job) (curfew_sessions_almost_full) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.job }} has less than 10% of sessions_max available for new logins."
          description: "Raise the limit with `curfew policy set sessions_max=N`, or revoke sessions."
          runbook: docs/reference/policy.md#sessions

      - alert: CurfewUsersNotSeen
        expr: max by (job, application) (curfew_stored_sessions) >= 100 and max by (job, application) (curfew_stored_sessions_with_user) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Curfew cannot find a user ID in any session of {{ $labels.application }}, so revoking by user will miss these sessions."
          description: "Run `curfew applications fields {{ $labels.application }}`."
          runbook: docs/use/applications.md#fields

      - alert: CurfewProviderFailing
        expr: max by (job, provider) (curfew_provider_failing) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Identity provider {{ $labels.provider }} is failing, so its logouts may not revoke sessions."
          description: "Run `curfew providers list` and fix the last error, and then log out once at the provider."
          runbook: docs/use/providers.md#receive-logouts

      - alert: CurfewProviderLogoutFailed
        expr: sum by (job, provider) (increase(curfew_provider_tokens_total{result="failed"}[10m])) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "A node could not apply a logout or signal from identity provider {{ $labels.provider }}, so a session may still be active."
          description: "Run `journalctl -u curfew` on each machine to find the cause and the affected login. An entry with `is_verified=false` may be forged. Most providers never retry, so revoke the sessions with `curfew session revoke --user USER`."
          runbook: docs/use/providers.md#receive-logouts

      - alert: CurfewWebhookBehind
        expr: max by (job, webhook) (curfew_webhook_backlog_age_seconds) > 15 * 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A message for webhook {{ $labels.webhook }} has been queued for more than 15 minutes."
          description: "Run `curfew webhooks list` to see the last error, and fix the receiver. Messages are retained for four days."
          runbook: docs/use/webhooks.md#when-a-receiver-fails

      - alert: CurfewWebhookPaused
        expr: max by (job, webhook) (curfew_webhook_paused) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Webhook {{ $labels.webhook }} is paused and is not delivering messages."
          description: "Run `curfew webhooks list` to see the cause, and then resume, rotate, or remove the webhook."
          runbook: docs/use/webhooks.md#when-a-receiver-fails

  - name: curfew-verifiers
    interval: 5s
    rules:
      - alert: CurfewVerifierStale
        expr: curfew_verifier_fresh == 0
        for: 5s
        labels: {severity: critical}
        annotations:
          summary: "Verifier {{ $labels.instance }} may have missed recent revocations and is rejecting JWTs, unless --stale allows them."
          description: "Run `curl 'http://127.0.0.1:7404/readyz?verbose'` on that machine to see whether the cause is the nodes or the verifier's API key."
          runbook: docs/use/verifiers.md#while-the-verifier-is-stale

      - alert: CurfewVerifierResync
        expr: increase(curfew_verifier_resyncs_total[5m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "Verifier {{ $labels.instance }} lost its position in the feed and fetched all revocations again."
          description: "Run `curfew cluster status` to see whether a node is behind. If none is, check the verifier's log to see why it was disconnected."
          runbook: docs/reference/policy.md#revocations-and-the-feed
