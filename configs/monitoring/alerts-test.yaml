# Tests of alerts.yaml: promtool test rules alerts-test.yaml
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
      # The time 0 is the start of a test, so the last backup was 27 hours before.
      - {series: 'curfew_backup_last_success_timestamp_seconds{job="curfew", instance="node-1"}', values: "-97200x120"}
      - {series: 'curfew_connections_closed_total{job="curfew", instance="node-1", listener="api", reason="full"}', values: "0x100 1x19"}
      # 13 days after the time 0, at which a test begins.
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
      - {series: 'curfew_stored_sessions{job="curfew", instance="node-1", application="shop"}', values: "4100x120"}
      - {series: 'curfew_stored_sessions_with_user{job="curfew", instance="node-1", application="shop"}', values: "0x120"}
      - {series: 'curfew_provider_failing{job="curfew", instance="node-1", provider="keycloak"}', values: "1x120"}
      - {series: 'curfew_provider_tokens_total{job="curfew", instance="node-1", provider="keycloak", result="failed"}', values: "0x100 1x19"}
      - {series: 'curfew_webhook_backlog_age_seconds{job="curfew", instance="node-1", webhook="crm"}', values: "600+5x120"}
      - {series: 'curfew_webhook_paused{job="curfew", instance="node-1", webhook="crm"}', values: "1x120"}
      - {series: 'curfew_verifier_fresh{job="curfew-verifier", instance="shop"}', values: "0x120"}
      - {series: 'curfew_verifier_resyncs_total{job="curfew-verifier", instance="shop"}', values: "0x100 1x19"}
    alert_rule_test:
      - alertname: CurfewProcessDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 does not answer Prometheus."
              description: "Run `systemctl start curfew` on its machine. If the process ends again, `journalctl -u curfew` says why."
              runbook: docs/run/troubleshooting.md#the-node-does-not-start
      - alertname: CurfewNodeStale
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 refuses reads, because it may lack recent revocations."
              description: "Run `curl 'http://127.0.0.1:7401/readyz?verbose'` on its machine. The response names what fails, and what helps."
              runbook: docs/run/troubleshooting.md#the-node-does-not-become-ready
      - alertname: CurfewNoLeader
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew}
            exp_annotations:
              summary: "The cluster curfew has no leader and refuses writes."
              description: "Run `curfew cluster status` on a machine whose node runs, and start the nodes that are not reachable. A majority must run."
              runbook: docs/run/troubleshooting.md#requests-fail
      - alertname: CurfewNoSpareNode
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew}
            exp_annotations:
              summary: "If one more node of curfew fails, nobody can log in."
              description: "Run `curfew cluster status`. It names the node that does not answer, and says what to do."
              runbook: docs/run/cluster.md#how-many-machines-may-fail
      - alertname: CurfewLeaderUnstable
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew}
            exp_annotations:
              summary: "The leader of curfew has changed more than 3 times in 10 minutes."
              description: "Run `journalctl -u curfew` on each machine. The log says why a leader gave up: look for a bad network or a slow disk."
              runbook: docs/run/cluster.md#leadership
      - alertname: CurfewMemberBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1, peer: "3"}
            exp_annotations:
              summary: "Node 3 lacks 20k log entries."
              description: "Run `curfew cluster status` to see whether it catches up. If not, look at its disk and its network."
              runbook: docs/run/cluster.md#snapshots
      - alertname: CurfewClockWrong
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "The clock of node-1 disagrees with the time of the cluster."
              description: "Run `timedatectl` on its machine, and set the clock right. `curl 'http://127.0.0.1:7401/readyz?verbose'` says what else helps."
              runbook: docs/run/troubleshooting.md#the-clock-is-wrong
          - exp_labels: {severity: warning, job: curfew, instance: node-2}
            exp_annotations:
              summary: "The clock of node-2 disagrees with the time of the cluster."
              description: "Run `timedatectl` on its machine, and set the clock right. `curl 'http://127.0.0.1:7401/readyz?verbose'` says what else helps."
              runbook: docs/run/troubleshooting.md#the-clock-is-wrong
      - alertname: CurfewDiskFilling
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "At its present pace, the disk of node-1 is full in 2h 0m 0s."
              description: "Run `du` on its machine to find what grows on the file system of the data directory. Free some space, or enlarge the disk."
              runbook: docs/run/troubleshooting.md#the-disk-is-filling
      - alertname: CurfewDiskAlmostFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 has only 100MiB of free disk space, and will soon refuse writes."
              description: "Run `df -h` on its machine, and free some space on the file system of the data directory."
              runbook: docs/run/troubleshooting.md#the-disk-is-full
      - alertname: CurfewBackupMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew}
            exp_annotations:
              summary: "No node of curfew has made a backup for 25 hours."
              description: "Run `curfew backup --out FILE` now. If the nodes make backups by themselves, `journalctl -u curfew` says why one failed."
              runbook: docs/run/backup.md#watch-it
      - alertname: CurfewBackupLags
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 has not stored the logouts with its backups for more than 30 seconds."
              description: "After a restore, later logouts would be undone. `curfew doctor` says why the node cannot write to its backup directory or bucket."
              runbook: docs/run/backup.md#watch-it
      - alertname: CurfewBackupHasGap
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "Logouts since the newest backup are missing where node-1 stores it."
              description: "A restore could not keep the sessions. The node makes a new backup by itself; `journalctl -u curfew` says why that fails."
              runbook: docs/run/backup.md#watch-it
      - alertname: CurfewConnectionsFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1, listener: api, reason: full}
            exp_annotations:
              summary: "The listener api of node-1 closes idle connections to make room for new ones."
              description: "Let clients close connections that they do not use, or raise the limit of open files with `systemctl edit curfew`."
              runbook: docs/reference/policy.md#requests
      - alertname: CurfewCertificateExpires
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1, listener: api}
            exp_annotations:
              summary: "The certificate of the listener api of node-1 expires in less than 14 days."
              description: "Replace the files of the certificate; the node reads them again by itself. `curfew config check` says whether it can. With node.tls, the log says what fails."
              runbook: docs/run/node.md#tls
      - alertname: CurfewCaExpires
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "The CA of node-1 expires in less than 180 days."
              description: "Replace the CA, beginning with `curfew ca add`. Every client needs the new file."
              runbook: docs/run/secrets.md#the-ca
      - alertname: CurfewLogLinesDropped
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 drops log lines, because the program that reads its standard error is too slow."
              description: "Look at the program that reads the log, for example with `systemctl status systemd-journald`."
              runbook: docs/run/monitoring.md#logs
      - alertname: CurfewRequestsFail
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 answers 10% of its requests with a status from 500 up."
              description: "Run `journalctl -u curfew` on its machine, and look up the error code of the failed requests."
              runbook: docs/run/troubleshooting.md#requests-fail
      - alertname: CurfewFeedResync
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1}
            exp_annotations:
              summary: "node-1 could not continue the feed of a subscriber, which must fetch all revocations again."
              description: "Run `curfew cluster status` to see whether a node is behind. If not, the log of the subscriber says why it was away."
              runbook: docs/reference/policy.md#revocations-and-the-feed
      - alertname: CurfewRevocationNotAcknowledged
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1, path: timer}
            exp_annotations:
              summary: "A node or verifier did not acknowledge a revocation, so the request to node-1 had to wait."
              description: "Run `curfew cluster status` and start the nodes that are not reachable. `waited_for` in the response names the verifier."
              runbook: verifier/docs/confirmation.md#the-response-to-a-confirmed-revocation
      - alertname: CurfewSigningKeyOld
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew}
            exp_annotations:
              summary: "The signing key of curfew was not rotated in time."
              description: "Run `curfew keys rotate`. If it fails, it says why."
              runbook: docs/run/secrets.md#signing-keys
      - alertname: CurfewWithdrawnKeyUsed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, instance: node-1, reason: withdrawn_key}
            exp_annotations:
              summary: "A client still sends JWTs of a withdrawn signing key to node-1."
              description: "Find the client: it may be an attacker. `curfew keys list` shows when the key was withdrawn."
              runbook: docs/run/secrets.md#a-signing-key-has-leaked
      - alertname: CurfewSessionsAlmostFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew}
            exp_annotations:
              summary: "curfew has less than a tenth of sessions_max left for logins."
              description: "Raise the limit with `curfew policy set sessions_max=N`, or end sessions."
              runbook: docs/reference/policy.md#sessions
      - alertname: CurfewUsersNotSeen
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, application: shop}
            exp_annotations:
              summary: "Curfew sees no user in the sessions of shop, so a revocation by user misses them."
              description: "Run `curfew applications fields shop`."
              runbook: docs/use/applications.md#fields
      - alertname: CurfewProviderFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, provider: keycloak}
            exp_annotations:
              summary: "The provider keycloak has an error, so its logouts may end no session."
              description: "Run `curfew providers list`. Correct the last error, then log out once at the provider."
              runbook: docs/use/providers.md#receive-logouts
      - alertname: CurfewProviderLogoutFailed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, provider: keycloak}
            exp_annotations:
              summary: "A node could not apply a logout or signal of the provider keycloak, so a session may still be active."
              description: "Run `journalctl -u curfew` on each machine for the cause and the login; one with `is_verified=false` may be forged. Most providers never retry: end the sessions with `curfew session revoke --user USER`."
              runbook: docs/use/providers.md#receive-logouts
      - alertname: CurfewWebhookBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, webhook: crm}
            exp_annotations:
              summary: "A message has waited more than 15 minutes for the webhook crm."
              description: "Run `curfew webhooks list` for the last error, and repair the receiver. Messages wait for four days."
              runbook: docs/use/webhooks.md#when-a-receiver-fails
      - alertname: CurfewWebhookPaused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew, webhook: crm}
            exp_annotations:
              summary: "The webhook crm is paused, and delivers nothing."
              description: "Run `curfew webhooks list` for the cause. Then resume, rotate or remove the webhook."
              runbook: docs/use/webhooks.md#when-a-receiver-fails
      - alertname: CurfewVerifierStale
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: curfew-verifier, instance: shop}
            exp_annotations:
              summary: "The verifier shop may lack recent revocations, and refuses JWTs unless --stale says otherwise."
              description: "Run `curl 'http://127.0.0.1:7404/readyz?verbose'` on its machine. The response says whether the nodes or its API key are the cause."
              runbook: docs/use/verifiers.md#while-the-verifier-is-stale
      - alertname: CurfewVerifierResync
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: curfew-verifier, instance: shop}
            exp_annotations:
              summary: "The verifier shop lost its position in the feed, and fetched all revocations again."
              description: "Run `curfew cluster status` to see whether a node is behind. If not, the log of the verifier says why it was away."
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
      # A cluster of one node has no spare one.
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
      # node-1 has made the last backup, and was restarted since.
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

  - name: a leader that has outlived its followers is no leader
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
