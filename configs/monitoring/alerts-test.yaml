# Tests for alerts.yaml. To run them: promtool test rules alerts-test.yaml
#
# Samples are 5 s apart. `1x3` means four samples with the value 1, and `0+2x3` means 0, 2, 4, 6.

rule_files: [alerts.yaml]
evaluation_interval: 5s

tests:
  - name: each condition raises its alert
    interval: 5s
    input_series:
      - {series: 'up{job="curfew", instance="node-1"}', values: "0x120"}
      - {series: 'curfew_raft_fresh{job="curfew", instance="node-1"}', values: "0x120"}
      - {series: 'curfew_raft_role{job="curfew", instance="node-1", role="leader"}', values: "0x120"}
      - {series: 'curfew_raft_role{job="curfew", instance="node-2", role="leader"}', values: "0x120"}
      - {series: 'curfew_raft_failure_tolerance{job="curfew", instance="node-1"}', values: "0x120"}
      - {series: 'curfew_raft_failure_tolerance{job="curfew", instance="node-2"}', values: "NaN+0x120"}
      - {series: 'curfew_raft_voters{job="curfew", instance="node-1"}', values: "3x120"}
      - {series: 'curfew_raft_leader_changes_total{job="curfew", instance="node-1"}', values: "1x60 5x59"}
      - {series: 'curfew_raft_replication_lag_entries{job="curfew", instance="node-1", peer="3"}', values: "20000x120"}
      - {series: 'curfew_raft_clock_stepped{job="curfew", instance="node-1"}', values: "1x120"}
      - {series: 'curfew_raft_clock_offset_seconds{job="curfew", instance="node-1"}', values: "7x120"}
      - {series: 'curfew_raft_clock_stepped{job="curfew", instance="node-2"}', values: "0x120"}
      - {series: 'curfew_raft_clock_offset_seconds{job="curfew", instance="node-2"}', values: "-2x120"}
      - {series: 'curfew_store_free_bytes{job="curfew", instance="node-1"}', values: "104857600x120"}
      - {series: 'curfew_store_full_in_seconds{job="curfew", instance="node-1"}', values: "7200x120"}
      - {series: 'curfew_backup_lag_seconds{job="curfew", instance="node-1"}', values: "60x120"}
      - {series: 'curfew_backup_gap{job="curfew", instance="node-1"}', values: "1x120"}
      - {series: 'curfew_other_cluster_seen{job="curfew", instance="node-1", old="this"}', values: "0x120"}
      - {series: 'curfew_other_cluster_seen{job="curfew", instance="node-1", old="other"}', values: "0x100 1x2 0x16"}
      # A test starts at time 0, so the last backup was 27 hours earlier.
      - {series: 'curfew_backup_last_success_timestamp_seconds{job="curfew", instance="node-1"}', values: "-97200x120"}
      - {series: 'curfew_connections_closed_total{job="curfew", instance="node-1", listener="api", reason="full"}', values: "0x100 1x19"}
      # 13 days after the start of the test.
      - {series: 'curfew_certificate_expiration_timestamp_seconds{job="curfew", instance="node-1", listener="api"}', values: "1123200x120"}
      - {series: 'curfew_ca_expiration_timestamp_seconds{job="curfew", instance="node-1"}', values: "15465600x120"}
      - {series: 'curfew_log_lines_dropped_total{job="curfew", instance="node-1"}', values: "0x100 40x19"}
      - {series: 'curfew_http_requests_total{job="curfew", instance="node-1", listener="api", route="/v1/sessions", method="POST", status="201"}', values: "0+9x120"}
      - {series: 'curfew_http_requests_total{job="curfew", instance="node-1", listener="api", route="/v1/sessions", method="POST", status="503"}', values: "0+1x120"}
      - {series: 'curfew_feed_resyncs_total{job="curfew", instance="node-1"}', values: "0x100 1x19"}
      - {series: 'curfew_revocation_confirms_total{job="curfew", instance="node-1", path="timer"}', values: "0x100 1x19"}
      - {series: 'curfew_keys_signer_age_seconds{job="curfew", instance="node-1"}', values: "2700000x120"}
      - {series: 'curfew_jwt_rejected_total{job="curfew", instance="node-1", reason="withdrawn_key"}', values: "1x100 2x19"}
      - {series: 'curfew_sessions_almost_full{job="curfew", instance="node-1"}', values: "1x120"}
      - {series: 'curfew_capacity_used_ratio{job="curfew", instance="node-1", limit="revocations_max"}', values: "0.8x120"}
      - {series: 'curfew_stored_sessions{job="curfew", instance="node-1", application="shop"}', values: "4100x120"}
      - {series: 'curfew_stored_sessions_with_user{job="curfew", instance="node-1", application="shop"}', values: "0x120"}
      - {series: 'curfew_provider_failing{job="curfew", instance="node-1", provider="keycloak"}', values: "1x120"}
      - {series: 'curfew_provider_tokens_total{job="curfew", instance="node-1", provider="keycloak", result="failed"}', values: "0x100 1x19"}
      - {series: 'curfew_webhook_backlog_age_seconds{job="curfew", instance="node-1", webhook="crm"}', values: "600+5x120"}
      - {series: 'curfew_webhook_paused{job="curfew", instance="node-1", webhook="crm"}', values: "1x120"}
      - {series: 'curfew_verifier_fresh{job="curfew-verifier", instance="shop"}', values: "0x120"}
      - {series: 'curfew_verifier_resyncs_total{job="curfew-verifier", instance="shop"}', values: "0x100 1x19"}
      - {series: 'curfew_raft_commit_seconds_bucket{job="curfew", instance="node-1", le="0.25"}', values: "0+95x120"}
      - {series: 'curfew_raft_commit_seconds_bucket{job="curfew", instance="node-1", le="0.5"}', values: "0+100x120"}
      - {series: 'curfew_raft_commit_seconds_bucket{job="curfew", instance="node-1", le="+Inf"}', values: "0+100x120"}
      - {series: 'curfew_raft_commit_seconds_bucket{job="curfew", instance="node-2", le="0.25"}', values: "0+100x120"}
      - {series: 'curfew_raft_commit_seconds_bucket{job="curfew", instance="node-2", le="+Inf"}', values: "0+100x120"}
    alert_rule_test:
      - alertname: CurfewWritesSlow
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "More than 1% of the writes through node-1 take longer than 250 ms."
              description: "Run `curfew cluster status`, and compare the disk, network, and application panels of the dashboard."
              runbook: docs/run/troubleshooting.md#requests-are-slow
      - alertname: CurfewProcessDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 is not responding to Prometheus scrapes."
              description: "Run `systemctl start curfew` on that machine. If the process exits again, check `journalctl -u curfew` for the cause."
              runbook: docs/run/troubleshooting.md#the-node-does-not-start
      - alertname: CurfewNodeStale
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 is rejecting reads because it may have missed recent revocations."
              description: "Run `curl 'http://127.0.0.1:7401/readyz?verbose'` on that machine to see which checks are failing and how to fix them."
              runbook: docs/run/troubleshooting.md#the-node-does-not-become-ready
      - alertname: CurfewNoLeader
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew}
            exp_annotations:
              summary: "Cluster curfew has no leader and is rejecting writes."
              description: "Run `curfew cluster status` on a machine with a running node, and start the unreachable nodes. A majority of the voters must be running."
              runbook: docs/run/troubleshooting.md#requests-fail
      - alertname: CurfewNoSpareNode
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew}
            exp_annotations:
              summary: "Cluster curfew will lose quorum and stop accepting logins if one more node fails."
              description: "Run `curfew cluster status` to see which node is not responding and how to fix it."
              runbook: docs/run/cluster.md#how-many-machines-may-fail
      - alertname: CurfewLeaderUnstable
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew}
            exp_annotations:
              summary: "The leader of curfew has changed more than 3 times in 10 minutes."
              description: "Run `journalctl -u curfew` on each machine to see why the leader stepped down. Look for network problems or a slow disk."
              runbook: docs/run/cluster.md#leadership
      - alertname: CurfewMemberBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1, peer: "3"}
            exp_annotations:
              summary: "Node 3 is 20k log entries behind the leader."
              description: "Run `curfew cluster status` to see whether the node is catching up. If it is not, check its disk and network."
              runbook: docs/run/cluster.md#snapshots
      - alertname: CurfewClockWrong
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "The clock on node-1 differs from cluster time."
              description: "Run `timedatectl` on that machine and correct the clock. For other fixes, run `curl 'http://127.0.0.1:7401/readyz?verbose'`."
              runbook: docs/run/troubleshooting.md#the-clock-is-wrong
          - exp_labels: {severity: warning, job: curfew, instance: node-2}
            exp_annotations:
              summary: "The clock on node-2 differs from cluster time."
              description: "Run `timedatectl` on that machine and correct the clock. For other fixes, run `curl 'http://127.0.0.1:7401/readyz?verbose'`."
              runbook: docs/run/troubleshooting.md#the-clock-is-wrong
      - alertname: CurfewDiskFilling
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "At the current rate, the disk on node-1 will be full in 2h 0m 0s."
              description: "Run `du` on that machine to find what is growing on the file system that contains the data directory. Free up space or enlarge the disk."
              runbook: docs/run/troubleshooting.md#the-disk-is-filling
      - alertname: CurfewDiskAlmostFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 has only 100MiB of free disk space and will soon reject writes."
              description: "Run `df -h` on that machine, and free up space on the file system that contains the data directory."
              runbook: docs/run/troubleshooting.md#the-disk-is-full
      - alertname: CurfewBackupMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew}
            exp_annotations:
              summary: "No node in curfew has created a backup in the last 25 hours."
              description: "Run `curfew backup --out FILE` now. If backups are scheduled, check `journalctl -u curfew` to see why they failed."
              runbook: docs/run/backup.md#monitor-backups
      - alertname: CurfewBackupLags
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 reports that the backup archive is more than 30 seconds behind."
              description: "A restore would lose later logins and undo later logouts. Run `curfew doctor` to see why the node cannot write to its backup directory or bucket."
              runbook: docs/run/backup.md#monitor-backups
      - alertname: CurfewBackupHasGap
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "The archive in the backup destination of node-1 has a gap."
              description: "A restore would not be able to keep sessions active. The node repairs the archive automatically; if that fails, check `journalctl -u curfew`."
              runbook: docs/run/backup.md#monitor-backups
      - alertname: CurfewTwoClusters
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew, instance: node-1, old: other}
            exp_annotations:
              summary: "node-1 has detected a second cluster. Old cluster: other."
              description: "Revocations in one cluster do not reach the other. Run `curfew doctor` to see both cluster IDs, and stop the old cluster."
              runbook: docs/run/disaster-recovery.md#two-clusters-are-running
      - alertname: CurfewConnectionsFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1, listener: api, reason: full}
            exp_annotations:
              summary: "The api listener on node-1 is closing idle connections to make room for new ones."
              description: "Configure clients to close unused connections, or raise the open file limit with `systemctl edit curfew`."
              runbook: docs/reference/policy.md#requests
      - alertname: CurfewCertificateExpires
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1, listener: api}
            exp_annotations:
              summary: "The certificate for the api listener on node-1 expires in less than 14 days."
              description: "Replace the certificate files, which the node reloads automatically, and verify them with `curfew config check`. If you use node.tls, check the log to see why renewal is failing."
              runbook: docs/run/node.md#tls
      - alertname: CurfewCaExpires
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "The CA certificate used by node-1 expires in less than 180 days."
              description: "Replace the CA, starting with `curfew ca add`. Every client needs the new CA file."
              runbook: docs/run/secrets.md#the-ca
      - alertname: CurfewLogLinesDropped
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 is dropping log lines because the process that reads its standard error is too slow."
              description: "Check the log collector, for example with `systemctl status systemd-journald`."
              runbook: docs/run/monitoring.md#logs
      - alertname: CurfewRequestsFail
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 is returning a 5xx status for 10% of requests."
              description: "Run `journalctl -u curfew` on that machine, and look up the error code of the failed requests."
              runbook: docs/run/troubleshooting.md#requests-fail
      - alertname: CurfewFeedResync
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 could not resume a subscriber's feed, so the subscriber must fetch all revocations again."
              description: "Run `curfew cluster status` to see whether a node is behind. If none is, check the subscriber's log to see why it was disconnected."
              runbook: docs/reference/policy.md#revocations-and-the-feed
      - alertname: CurfewRevocationNotAcknowledged
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1, path: timer}
            exp_annotations:
              summary: "A node or verifier did not acknowledge a revocation, which delayed a request to node-1."
              description: "Run `curfew cluster status` and start any unreachable nodes. The `waited_for` field in the response identifies the verifier."
              runbook: verifier/docs/confirmation.md#the-response-to-a-confirmed-revocation
      - alertname: CurfewSigningKeyOld
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew}
            exp_annotations:
              summary: "The signing key of curfew is overdue for rotation."
              description: "Run `curfew keys rotate`. If the command fails, its output explains why."
              runbook: docs/run/secrets.md#signing-keys
      - alertname: CurfewWithdrawnKeyUsed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1, reason: withdrawn_key}
            exp_annotations:
              summary: "A client is still sending node-1 JWTs that were signed with a withdrawn key."
              description: "Identify the client, because it may be an attacker. Run `curfew keys list` to see when the key was withdrawn."
              runbook: docs/run/secrets.md#a-signing-key-has-leaked
      - alertname: CurfewCapacityLow
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, limit: revocations_max}
            exp_annotations:
              summary: "Cluster curfew has used 80% of revocations_max."
              description: "Run `curfew doctor` to see the largest consumer and the remedy."
              runbook: docs/reference/policy.md#capacity
      - alertname: CurfewSessionsAlmostFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew}
            exp_annotations:
              summary: "Cluster curfew has less than 10% of sessions_max available for new logins."
              description: "Raise the limit with `curfew policy set sessions_max=N`, or revoke sessions."
              runbook: docs/reference/policy.md#sessions
      - alertname: CurfewUsersNotSeen
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, application: shop}
            exp_annotations:
              summary: "Curfew cannot find a user ID in any session of shop, so revoking by user will miss these sessions."
              description: "Run `curfew applications fields shop`."
              runbook: docs/use/applications.md#fields
      - alertname: CurfewProviderFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, provider: keycloak}
            exp_annotations:
              summary: "Identity provider keycloak is failing, so its logouts may not revoke sessions."
              description: "Run `curfew providers list` and fix the last error, and then log out once at the provider."
              runbook: docs/use/providers.md#receive-logouts
      - alertname: CurfewProviderLogoutFailed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, provider: keycloak}
            exp_annotations:
              summary: "A node could not apply a logout or signal from identity provider keycloak, so a session may still be active."
              description: "Run `journalctl -u curfew` on each machine to find the cause and the affected login. An entry with `is_verified=false` may be forged. Most providers never retry, so revoke the sessions with `curfew session revoke --user USER`."
              runbook: docs/use/providers.md#receive-logouts
      - alertname: CurfewWebhookBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, webhook: crm}
            exp_annotations:
              summary: "A message for webhook crm has been queued for more than 15 minutes."
              description: "Run `curfew webhooks list` to see the last error, and fix the receiver. Messages are retained for four days."
              runbook: docs/use/webhooks.md#when-a-receiver-fails
      - alertname: CurfewWebhookPaused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, webhook: crm}
            exp_annotations:
              summary: "Webhook crm is paused and is not delivering messages."
              description: "Run `curfew webhooks list` to see the cause, and then resume, rotate, or remove the webhook."
              runbook: docs/use/webhooks.md#when-a-receiver-fails
      - alertname: CurfewVerifierStale
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew-verifier, instance: shop}
            exp_annotations:
              summary: "Verifier shop may have missed recent revocations and is rejecting JWTs, unless --stale allows them."
              description: "Run `curl 'http://127.0.0.1:7404/readyz?verbose'` on that machine to see whether the cause is the nodes or the verifier's API key."
              runbook: docs/use/verifiers.md#while-the-verifier-is-stale
      - alertname: CurfewVerifierResync
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew-verifier, instance: shop}
            exp_annotations:
              summary: "Verifier shop lost its position in the feed and fetched all revocations again."
              description: "Run `curfew cluster status` to see whether a node is behind. If none is, check the verifier's log to see why it was disconnected."
              runbook: docs/reference/policy.md#revocations-and-the-feed

  - name: healthy processes raise no alert
    interval: 5s
    input_series:
      - {series: 'up{job="curfew", instance="node-1"}', values: "1x120"}
      - {series: 'up{job="another program", instance="node-1"}', values: "0x120"}
      - {series: 'curfew_raft_fresh{job="curfew", instance="node-1"}', values: "1x120"}
      - {series: 'curfew_raft_fresh{job="curfew", instance="node-2"}', values: "1x120"}
      - {series: 'curfew_raft_role{job="curfew", instance="node-1", role="leader"}', values: "0x120"}
      - {series: 'curfew_raft_role{job="curfew", instance="node-2", role="leader"}', values: "1x120"}
      # A single-node cluster never has a spare node.
      - {series: 'curfew_raft_failure_tolerance{job="curfew", instance="node-1"}', values: "1x120"}
      - {series: 'curfew_raft_voters{job="curfew", instance="node-1"}', values: "3x120"}
      - {series: 'curfew_raft_failure_tolerance{job="curfew of one", instance="node-1"}', values: "0x120"}
      - {series: 'curfew_raft_voters{job="curfew of one", instance="node-1"}', values: "1x120"}
      - {series: 'curfew_raft_leader_changes_total{job="curfew", instance="node-1"}', values: "1x60 3x59"}
      - {series: 'curfew_raft_replication_lag_entries{job="curfew", instance="node-1", peer="3"}', values: "9000x120"}
      - {series: 'curfew_raft_clock_stepped{job="curfew", instance="node-1"}', values: "0x120"}
      - {series: 'curfew_raft_clock_offset_seconds{job="curfew", instance="node-1"}', values: "-0.5x120"}
      - {series: 'curfew_store_free_bytes{job="curfew", instance="node-1"}', values: "200000000x120"}
      - {series: 'curfew_store_full_in_seconds{job="curfew", instance="node-1"}', values: "0x120"}
      # node-1 created the last backup and was then restarted.
      - {series: 'curfew_backup_last_success_timestamp_seconds{job="curfew", instance="node-1"}', values: "-3600x20 -97200x99"}
      - {series: 'curfew_backup_last_success_timestamp_seconds{job="curfew", instance="node-2"}', values: "-97200x120"}
      - {series: 'curfew_connections_closed_total{job="curfew", instance="node-1", listener="api", reason="idle"}', values: "0+1x120"}
      - {series: 'curfew_connections_closed_total{job="curfew", instance="node-1", listener="api", reason="full"}', values: "5x120"}
      - {series: 'curfew_certificate_expiration_timestamp_seconds{job="curfew", instance="node-1", listener="api"}', values: "1296000x120"}
      - {series: 'curfew_ca_expiration_timestamp_seconds{job="curfew", instance="node-1"}', values: "15638400x120"}
      - {series: 'curfew_log_lines_dropped_total{job="curfew", instance="node-1"}', values: "40x120"}
      - {series: 'curfew_http_requests_total{job="curfew", instance="node-1", listener="api", route="/v1/sessions", method="POST", status="201"}', values: "0+999x120"}
      - {series: 'curfew_http_requests_total{job="curfew", instance="node-1", listener="api", route="/v1/sessions", method="POST", status="503"}', values: "0+1x120"}
      - {series: 'curfew_http_requests_total{job="curfew", instance="node-1", listener="admin", route="/readyz", method="GET", status="503"}', values: "0+500x120"}
      - {series: 'curfew_feed_resyncs_total{job="curfew", instance="node-1"}', values: "3x120"}
      - {series: 'curfew_revocation_confirms_total{job="curfew", instance="node-1", path="early"}', values: "0+1x120"}
      - {series: 'curfew_revocation_confirms_total{job="curfew", instance="node-1", path="timer"}', values: "2x120"}
      # node-2 is behind, and does not know the new key yet.
      - {series: 'curfew_keys_signer_age_seconds{job="curfew", instance="node-1"}', values: "600x120"}
      - {series: 'curfew_keys_signer_age_seconds{job="curfew", instance="node-2"}', values: "2700000x120"}
      - {series: 'curfew_jwt_rejected_total{job="curfew", instance="node-1", reason="expired"}', values: "0+1x120"}
      - {series: 'curfew_jwt_rejected_total{job="curfew", instance="node-1", reason="withdrawn_key"}', values: "7x120"}
      - {series: 'curfew_sessions_almost_full{job="curfew", instance="node-1"}', values: "0x120"}
      - {series: 'curfew_capacity_used_ratio{job="curfew", instance="node-1", limit="revocations_max"}', values: "0.79x120"}
      - {series: 'curfew_stored_sessions{job="curfew", instance="node-1", application="shop"}', values: "4100x120"}
      - {series: 'curfew_stored_sessions_with_user{job="curfew", instance="node-1", application="shop"}', values: "1x120"}
      - {series: 'curfew_provider_failing{job="curfew", instance="node-1", provider="keycloak"}', values: "0x120"}
      - {series: 'curfew_provider_tokens_total{job="curfew", instance="node-1", provider="keycloak", result="failed"}', values: "2x120"}
      - {series: 'curfew_provider_tokens_total{job="curfew", instance="node-1", provider="keycloak", result="refused"}', values: "0+1x120"}
      - {series: 'curfew_webhook_backlog_age_seconds{job="curfew", instance="node-1", webhook="crm"}', values: "300+5x120"}
      - {series: 'curfew_webhook_paused{job="curfew", instance="node-1", webhook="crm"}', values: "0x120"}
      - {series: 'curfew_verifier_fresh{job="curfew-verifier", instance="shop"}', values: "1x120"}
      - {series: 'curfew_verifier_resyncs_total{job="curfew-verifier", instance="shop"}', values: "1x120"}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 2m, exp_samples: []}
      - {expr: ALERTS, eval_time: 10m, exp_samples: []}

  - name: a restart and an election raise no alert
    interval: 5s
    input_series:
      - {series: 'up{job="curfew", instance="node-1"}', values: "1x20 0x3 1x100"}
      - {series: 'curfew_raft_fresh{job="curfew", instance="node-1"}', values: "1x20 0x1 1x100"}
      - {series: 'curfew_raft_role{job="curfew", instance="node-1", role="leader"}', values: "1x20 0 1x100"}
      - {series: 'curfew_verifier_fresh{job="curfew-verifier", instance="shop"}', values: "1x20 0 1x100"}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[10m])', eval_time: 10m, exp_samples: []}

  - name: a leader without followers does not count as a leader
    interval: 5s
    input_series:
      - {series: 'up{job="curfew", instance="node-1"}', values: "1x60"}
      - {series: 'up{job="curfew", instance="node-2"}', values: "1x10 0x49"}
      - {series: 'curfew_raft_fresh{job="curfew", instance="node-1"}', values: "1x10 0x49"}
      - {series: 'curfew_raft_fresh{job="curfew", instance="node-2"}', values: "1x10 stale"}
      - {series: 'curfew_raft_role{job="curfew", instance="node-1", role="leader"}', values: "1x60"}
      - {series: 'curfew_raft_role{job="curfew", instance="node-2", role="leader"}', values: "0x10 stale"}
    promql_expr_test: &no_leader
      - {expr: 'ALERTS{alertname="CurfewNoLeader"}', eval_time: 50s, exp_samples: []}
      - expr: 'ALERTS{alertname="CurfewNoLeader"}'
        eval_time: 4m
        exp_samples: [{labels: 'ALERTS{alertname="CurfewNoLeader", alertstate="firing", severity="critical", job="curfew"}', value: 1}]

  - name: a cluster whose nodes are all down has no leader
    interval: 5s
    input_series:
      - {series: 'up{job="curfew", instance="node-1"}', values: "1x10 0x49"}
      - {series: 'curfew_raft_fresh{job="curfew", instance="node-1"}', values: "1x10 stale"}
      - {series: 'curfew_raft_role{job="curfew", instance="node-1", role="leader"}', values: "1x10 stale"}
    promql_expr_test: *no_leader

  - name: a finding raises one alert for the cluster until it clears
    interval: 5s
    input_series:
      - {series: 'curfew_findings{job="curfew", instance="node-1", name="node_down", level="warning"}', values: "1x40 0x20"}
      - {series: 'curfew_findings{job="curfew", instance="node-2", name="node_down", level="warning"}', values: "1x40 0x20"}
      - {series: 'curfew_findings{job="curfew", instance="node-1", name="backup_made", level="ok"}', values: "1x60"}
    alert_rule_test:
      - {alertname: CurfewFinding, eval_time: 1m, exp_alerts: []}
      - {alertname: CurfewFinding, eval_time: 4m, exp_alerts: []}
      - alertname: CurfewFinding
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, name: node_down, level: warning}
            exp_annotations:
              summary: "Cluster curfew reports the warning node_down."
              description: "Run `curfew doctor` on a node for the cause and the fix."
              runbook: docs/run/monitoring.md#prometheus-and-grafana
