# Prometheus alert rules for Curfew. docs/run/monitoring.md shows how to load them, and lists them with what to do.
#
# The rules need scrape jobs whose names begin with `curfew`, one job for each cluster and one for its verifiers.
# `critical`: users are affected, or will be soon. `warning`: act within a day.
# Rules with `for: 0s` look back over some minutes by themselves.
#
# Test the rules after a change: promtool test rules alerts-test.yaml

groups:
  - name: curfew-nodes
    interval: 5s
    rules:
      - alert: CurfewProcessDown
        expr: up{job=~"curfew.*"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus."
          description: "Run `systemctl start curfew` on its machine. If the process ends again, `journalctl -u curfew` says why."
          runbook: docs/run/troubleshooting.md#the-node-does-not-start

      - alert: CurfewNodeStale
        expr: curfew_raft_fresh == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses reads, because it may lack recent revocations."
          description: "Run `curl 'http://127.0.0.1:7401/readyz?verbose'` on its machine. The response names what fails, and what helps."
          runbook: docs/run/troubleshooting.md#the-node-does-not-become-ready

      # A leader that has lost its followers still has the role, but is not fresh. If all nodes are down, the expression
      # finds the cluster for an hour by its earlier samples; CurfewProcessDown goes on.
      - alert: CurfewNoLeader
        expr: >-
          count by (job) (count_over_time(curfew_raft_fresh[1h]))
          unless on (job) (max by (job) (curfew_raft_role{role="leader"} * on (job, instance) curfew_raft_fresh) == 1)
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "The cluster {{ $labels.job }} has no leader and refuses writes."
          description: "Run `curfew cluster status` on a machine whose node runs, and start the nodes that are not reachable. A majority must run."
          runbook: docs/run/troubleshooting.md#requests-fail

      # Only the leader knows how many voters may fail. A cluster of one voter never has a spare one.
      - alert: CurfewNoSpareNode
        expr: max by (job) (curfew_raft_failure_tolerance) == 0 and max by (job) (curfew_raft_voters) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "If one more node of {{ $labels.job }} fails, nobody can log in."
          description: "Run `curfew cluster status`. It names the node that does not answer, and says what to do."
          runbook: docs/run/cluster.md#how-many-machines-may-fail

      - alert: CurfewLeaderUnstable
        expr: max by (job) (increase(curfew_raft_leader_changes_total[10m])) > 3
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.job }} has changed more than 3 times in 10 minutes."
          description: "Run `journalctl -u curfew` on each machine. The log says why a leader gave up: look for a bad network or a slow disk."
          runbook: docs/run/cluster.md#leadership

      - alert: CurfewMemberBehind
        expr: curfew_raft_replication_lag_entries > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} lacks {{ $value | humanize }} log entries."
          description: "Run `curfew cluster status` to see whether it catches up. If not, look at its disk and its network."
          runbook: docs/run/cluster.md#snapshots

      - alert: CurfewClockWrong
        expr: curfew_raft_clock_stepped == 1 or abs(curfew_raft_clock_offset_seconds) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} disagrees with the time of the cluster."
          description: "Run `timedatectl` on its machine, and set the clock right. `curl 'http://127.0.0.1:7401/readyz?verbose'` says what else helps."
          runbook: docs/run/troubleshooting.md#the-clock-is-wrong

      # The figure is 0 unless the free space falls steadily.
      - alert: CurfewDiskFilling
        expr: curfew_store_full_in_seconds > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "At its present pace, the disk of {{ $labels.instance }} is full in {{ $value | humanizeDuration }}."
          description: "Run `du` on its machine to find what grows on the file system of the data directory. Free some space, or enlarge the disk."
          runbook: docs/run/troubleshooting.md#the-disk-is-filling

      # Twice the default of store.free_space_floor_bytes, in bytes.
      - alert: CurfewDiskAlmostFull
        expr: curfew_store_free_bytes < 2 * 67108864
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of free disk space, and will soon refuse writes."
          description: "Run `df -h` on its machine, and free some space on the file system of the data directory."
          runbook: docs/run/troubleshooting.md#the-disk-is-full

      # A node forgets the time at a restart, so this looks back over two days.
      - alert: CurfewBackupMissing
        expr: time() - max by (job) (max_over_time(curfew_backup_last_success_timestamp_seconds[2d])) > 25 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No node of {{ $labels.job }} has made a backup for 25 hours."
          description: "Run `curfew backup --out FILE` now. If the nodes make backups by themselves, `journalctl -u curfew` says why one failed."
          runbook: docs/run/backup.md#watch-it

      - alert: CurfewBackupLags
        expr: curfew_backup_lag_seconds > 30
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not stored the logouts with its backups for more than 30 seconds."
          description: "After a restore, later logouts would be undone. `curfew doctor` says why the node cannot write to its backup directory or bucket."
          runbook: docs/run/backup.md#watch-it

      - alert: CurfewBackupHasGap
        expr: curfew_backup_gap == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Logouts since the newest backup are missing where {{ $labels.instance }} stores it."
          description: "A restore could not keep the sessions. The node makes a new backup by itself; `journalctl -u curfew` says why that fails."
          runbook: docs/run/backup.md#watch-it

      - alert: CurfewConnectionsFull
        expr: increase(curfew_connections_closed_total{reason="full"}[5m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "The listener {{ $labels.listener }} of {{ $labels.instance }} closes idle connections to make room for new ones."
          description: "Let clients close connections that they do not use, or raise the limit of open files with `systemctl edit curfew`."
          runbook: docs/reference/policy.md#requests

      # The value is 0 if the expiry of the certificate cannot be read.
      - alert: CurfewCertificateExpires
        expr: curfew_certificate_expiration_timestamp_seconds - time() < 14 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of the listener {{ $labels.listener }} of {{ $labels.instance }} expires in less than 14 days."
          description: "Replace the files of the certificate; the node reads them again by itself. `curfew config check` says whether it can. With node.tls, the log says what fails."
          runbook: docs/run/node.md#tls

      - alert: CurfewCaExpires
        expr: curfew_ca_expiration_timestamp_seconds - time() < 180 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The CA of {{ $labels.instance }} expires in less than 180 days."
          description: "Replace the CA, beginning with `curfew ca add`. Every client needs the new file."
          runbook: docs/run/secrets.md#the-ca

      - alert: CurfewLogLinesDropped
        expr: increase(curfew_log_lines_dropped_total[5m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops log lines, because the program that reads its standard error is too slow."
          description: "Look at the program that reads the log, for example with `systemctl status systemd-journald`."
          runbook: docs/run/monitoring.md#logs

      # /readyz answers 503 on purpose.
      - alert: CurfewRequestsFail
        expr: >-
          sum by (job, instance) (rate(curfew_http_requests_total{status=~"5..", route!="/readyz"}[5m]))
          / sum by (job, instance) (rate(curfew_http_requests_total{route!="/readyz"}[5m])) > 0.01
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} answers {{ $value | humanizePercentage }} of its requests with a status from 500 up."
          description: "Run `journalctl -u curfew` on its machine, and look up the error code of the failed requests."
          runbook: docs/run/troubleshooting.md#requests-fail

      - alert: CurfewFeedResync
        expr: increase(curfew_feed_resyncs_total[5m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not continue the feed of a subscriber, which must fetch all revocations again."
          description: "Run `curfew cluster status` to see whether a node is behind. If not, the log of the subscriber says why it was away."
          runbook: docs/reference/policy.md#revocations-and-the-feed

      - alert: CurfewRevocationNotAcknowledged
        expr: increase(curfew_revocation_confirms_total{path="timer"}[10m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "A node or verifier did not acknowledge a revocation, so the request to {{ $labels.instance }} had to wait."
          description: "Run `curfew cluster status` and start the nodes that are not reachable. `waited_for` in the response names the verifier."
          runbook: verifier/docs/confirmation.md#the-response-to-a-confirmed-revocation

      # A day more than the default of the policy's key_rotation_seconds. Change both together.
      - alert: CurfewSigningKeyOld
        expr: min by (job) (curfew_keys_signer_age_seconds) > 2592000 + 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The signing key of {{ $labels.job }} was not rotated in time."
          description: "Run `curfew keys rotate`. If it fails, it says why."
          runbook: docs/run/secrets.md#signing-keys

      - alert: CurfewWithdrawnKeyUsed
        expr: increase(curfew_jwt_rejected_total{reason="withdrawn_key"}[5m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "A client still sends JWTs of a withdrawn signing key to {{ $labels.instance }}."
          description: "Find the client: it may be an attacker. `curfew keys list` shows when the key was withdrawn."
          runbook: docs/run/secrets.md#a-signing-key-has-leaked

      - alert: CurfewSessionsAlmostFull
        expr: max by (job) (curfew_sessions_almost_full) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has less than a tenth of sessions_max left for logins."
          description: "Raise the limit with `curfew policy set sessions_max=N`, or end sessions."
          runbook: docs/reference/policy.md#sessions

      - alert: CurfewUsersNotSeen
        expr: max by (job, application) (curfew_stored_sessions) >= 100 and max by (job, application) (curfew_stored_sessions_with_user) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Curfew sees no user in the sessions of {{ $labels.application }}, so a revocation by user misses them."
          description: "Run `curfew applications fields {{ $labels.application }}`."
          runbook: docs/use/applications.md#fields

      - alert: CurfewProviderFailing
        expr: max by (job, provider) (curfew_provider_failing) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The provider {{ $labels.provider }} has an error, so its logouts may end no session."
          description: "Run `curfew providers list`. Correct the last error, then log out once at the provider."
          runbook: docs/use/providers.md#receive-logouts

      - alert: CurfewProviderLogoutFailed
        expr: sum by (job, provider) (increase(curfew_provider_tokens_total{result="failed"}[10m])) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "A node could not apply a logout or signal of the provider {{ $labels.provider }}, so a session may still be active."
          description: "Run `journalctl -u curfew` on each machine for the cause and the login; one with `is_verified=false` may be forged. Most providers never retry: end the sessions with `curfew session revoke --user USER`."
          runbook: docs/use/providers.md#receive-logouts

      - alert: CurfewWebhookBehind
        expr: max by (job, webhook) (curfew_webhook_backlog_age_seconds) > 15 * 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A message has waited more than 15 minutes for the webhook {{ $labels.webhook }}."
          description: "Run `curfew webhooks list` for the last error, and repair the receiver. Messages wait for four days."
          runbook: docs/use/webhooks.md#when-a-receiver-fails

      - alert: CurfewWebhookPaused
        expr: max by (job, webhook) (curfew_webhook_paused) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The webhook {{ $labels.webhook }} is paused, and delivers nothing."
          description: "Run `curfew webhooks list` for the cause. Then resume, rotate or remove the webhook."
          runbook: docs/use/webhooks.md#when-a-receiver-fails

  - name: curfew-verifiers
    interval: 5s
    rules:
      - alert: CurfewVerifierStale
        expr: curfew_verifier_fresh == 0
        for: 5s
        labels: {severity: critical}
        annotations:
          summary: "The verifier {{ $labels.instance }} may lack recent revocations, and refuses JWTs unless --stale says otherwise."
          description: "Run `curl 'http://127.0.0.1:7404/readyz?verbose'` on its machine. The response says whether the nodes or its API key are the cause."
          runbook: docs/use/verifiers.md#while-the-verifier-is-stale

      - alert: CurfewVerifierResync
        expr: increase(curfew_verifier_resyncs_total[5m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "The verifier {{ $labels.instance }} lost its position in the feed, and fetched all revocations again."
          description: "Run `curfew cluster status` to see whether a node is behind. If not, the log of the verifier says why it was away."
          runbook: docs/reference/policy.md#revocations-and-the-feed
