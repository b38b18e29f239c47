# Alert rules for Prometheus. docs/reference/metrics.md explains them.
#
# Scrape the servers in a job named "tenure". For several clusters, give each one's targets a label "cluster".
groups:
  - name: tenure
    interval: 5s
    rules:
      - alert: TenureNoLeader
        expr: |
          max by (cluster) (tenure_raft_has_leader) == 0
          or max by (cluster) (up{job="tenure"}) == 0
          or absent(up{job="tenure"})
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: Tenure has no leader, so no service can fail over.
          description: Bring a majority of the servers back. See `tenure raft status`.

      # A server that is cut off still answers scrapes. So this counts the voters that have a leader.
      - alert: TenureOneMoreServerEndsQuorum
        expr: |
          (sum by (cluster) (tenure_raft_has_leader * tenure_raft_is_voter) > 0)
          <= floor(max by (cluster) (tenure_raft_voters * tenure_raft_has_leader) / 2) + 1
          < max by (cluster) (tenure_raft_voters * tenure_raft_has_leader)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: The loss of one more server would end the quorum.
          description: Repair or replace the missing server. See `tenure raft status`.

      # A rolling restart of three servers can change the leader three times.
      - alert: TenureLeaderFlaps
        expr: max by (cluster) (round(increase(tenure_raft_leader_changes_total[15m]))) > 3
        labels: { severity: warning }
        annotations:
          summary: The leader changed {{ $value }} times in 15 minutes.
          description: Check the network, the disks and the processors of the servers.

      - alert: TenureSlowDisk
        expr: histogram_quantile(0.99, rate(tenure_log_sync_duration_seconds_bucket[5m])) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Syncs of the log at {{ $labels.instance }} take {{ $value | humanizeDuration }}.
          description: Each failover waits for the log. Give the data directory a disk of its own.

      # A service in epoch 0 is still being set up.
      - alert: TenureServiceDown
        expr: max by (cluster, service) (tenure_service_status == 2 unless on (cluster, service) tenure_service_epoch == 0)
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: Service {{ $labels.service }} does not serve.
          description: See `tenure status`.

      - alert: TenureServiceUnknown
        expr: max by (cluster, service) (tenure_service_status == 3)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: No recent evidence shows that {{ $labels.service }} serves.
          description: See `tenure status`.

      - alert: TenureDiskProblem
        expr: max by (cluster, subject, code) (tenure_findings{code=~"disk-low|disk-full|data-directory-lost"})
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: The disk of {{ $labels.subject }} needs care ({{ $labels.code }}).
          description: See `tenure status`.

      - alert: TenureServiceBlocked
        expr: max by (cluster, service, code) (tenure_service_blocked{code!~"primary-starting|primary-silent|no-primary"}) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The primary of {{ $labels.service }} should move, but Tenure holds it ({{ $labels.code }}).
          description: See `tenure explain {{ $labels.service }}`.

      # A pause is a decision, and has its own alert. The default anti-flap window of 60 s must not fire this one.
      - alert: TenureFailoverWouldFail
        expr: |
          max by (cluster, service) (
            tenure_service_failover_ready
            and tenure_service_status < 2
            and tenure_service_replicas_wanted > 0
            unless ignoring (code) tenure_service_failover_blocked{code="automation-paused"}
          ) == 0
        for: 90s
        labels: { severity: critical }
        annotations:
          summary: Service {{ $labels.service }} works, but would not survive the loss of its primary.
          description: See `tenure explain {{ $labels.service }}`.

      - alert: TenureWritesMaybeLost
        expr: |
          max by (cluster, service) (max_over_time(tenure_service_loss[1h]))
          > min by (cluster, service) (min_over_time(tenure_service_loss[1h]))
        labels: { severity: critical }
        annotations:
          summary: A change of primary may have lost acknowledged writes of {{ $labels.service }}.
          description: See `tenure receipts {{ $labels.service }}`.

      - alert: TenurePrimaryMoved
        expr: max by (cluster, service) (tenure_receipts_unacknowledged) > 0
        labels: { severity: info }
        annotations:
          summary: Service {{ $labels.service }} has failed over.
          description: Read `tenure receipts {{ $labels.service }}`, then run `tenure service ack {{ $labels.service }}`.

      - alert: TenureFailoverNotAcknowledged
        expr: max by (cluster, service) (tenure_receipts_unacknowledged) > 0
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: No operator has acknowledged a failover of {{ $labels.service }} for a day.
          description: Read `tenure receipts {{ $labels.service }}`, then run `tenure service ack {{ $labels.service }}`.

      - alert: TenureAutomationPaused
        expr: max by (cluster, scope, name) (tenure_paused) == 1
        for: 4h
        labels: { severity: warning }
        annotations:
          summary: Automation has been paused for {{ $labels.scope }} {{ $labels.name }} for hours.
          description: If the work is done, run `tenure resume`.

      - alert: TenureNodeSilent
        expr: |
          max by (cluster, node) (tenure_node_up) == 0
          unless on (cluster, node) tenure_node_lifecycle{lifecycle="maintenance"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The leader does not hear node {{ $labels.node }}.
          description: Start its agent, or run `tenure node maintenance {{ $labels.node }}`.

      - alert: TenureCopiesInDanger
        expr: max by (cluster, service) (sum without (fresh) (tenure_items_short{fresh=~"0|1"})) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: Service {{ $labels.service }} has {{ $value }} items with at most one fresh copy.
          description: See `tenure copies status {{ $labels.service }}`.

      - alert: TenureHookStuck
        expr: max by (cluster, hook) (tenure_hook_delay_seconds) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Hook {{ $labels.hook }} is {{ $value | humanizeDuration }} behind.
          description: The leader's log says why. Check that the leader's file has this hook.
