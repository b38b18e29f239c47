# Alert rules for Prometheus. docs/reference/metrics.md explains them. The annotation "runbook" of each alert is the
# path of the page that says what to do. Put the address of your copy of the documentation in front of it.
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
          summary: Tenure's servers have no leader or cannot be scraped, so services may be unable to fail over.
          description: >-
            Healthy primaries keep running by default. Run `tenure raft status` to see which servers are down, and
            start a majority of them.
          runbook: docs/runbook/no-quorum.md

      # A server that is cut off still answers scrapes. So this counts the voters that have a leader.
      - alert: TenureOneMoreServerEndsQuorum
        expr: |
          (sum by (cluster) (tenure_raft_has_leader * tenure_raft_is_voter) > 0)
          <= floor(max by (cluster) (tenure_raft_voters * tenure_raft_has_leader) / 2) + 1
          < max by (cluster) (tenure_raft_voters * tenure_raft_has_leader)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Tenure will lose its quorum if one more server fails.
          description: >-
            A server is down or cut off. Run `tenure raft status` to see which one, and repair or replace it before
            you stop any other.
          runbook: docs/runbook/server-unreachable.md

      # A rolling restart of three servers can change the leader three times.
      - alert: TenureLeaderFlaps
        expr: max by (cluster) (round(increase(tenure_raft_leader_changes_total[15m]))) > 3
        labels: { severity: warning }
        annotations:
          summary: Tenure's Raft leader has changed {{ $value }} times in 15 minutes.
          description: >-
            No service can fail over during an election. Check the servers for packet loss, slow disks and CPU
            starvation.
          runbook: docs/guides/servers.md

      - alert: TenureSlowDisk
        expr: histogram_quantile(0.99, rate(tenure_log_sync_duration_seconds_bucket[5m])) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            The disk of Tenure's server {{ $labels.instance }} takes {{ $value | humanizeDuration }} to sync (99th
            percentile).
          description: >-
            A slow disk slows failovers, because each one must be written to the Raft log first. Give the data
            directory a disk of its own.
          runbook: docs/runbook/disk-slow.md

      # A service in epoch 0 is still being set up.
      - alert: TenureServiceDown
        expr: max by (cluster, service) (tenure_service_status == 2 unless on (cluster, service) tenure_service_epoch == 0)
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.service }} is down.
          description: >-
            Run `tenure status`. It shows the cause, and a code in brackets that names the runbook entry to follow.
          runbook: docs/runbook/README.md

      - alert: TenureServiceUnknown
        expr: max by (cluster, service) (tenure_service_status == 3)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Tenure cannot tell whether {{ $labels.service }} works.
          description: >-
            Tenure has no recent report that shows the service working, often because an agent is not running. Run
            `tenure status` to see the cause.
          runbook: docs/runbook/writes-unknown.md

      - alert: TenureDiskProblem
        expr: max by (cluster, subject, code) (tenure_findings{code=~"disk-low|disk-full|data-directory-lost"})
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.subject }} is running out of disk space, or has lost its data directory ({{ $labels.code }}).
          description: >-
            Run `tenure status` for the details. Free some space, or replace the server if its data directory is gone.
          runbook: docs/runbook/{{ $labels.code }}.md

      # The codes that are left out mean that Tenure is still watching the primary, or that no first primary was chosen.
      - alert: TenureServiceBlocked
        expr: max by (cluster, service, code) (tenure_service_blocked{code!~"primary-starting|primary-silent|no-primary"}) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Failover of {{ $labels.service }} is blocked ({{ $labels.code }}).
          description: >-
            Run `tenure explain {{ $labels.service }}` to see why Tenure is not replacing the primary, and what you
            can do.
          runbook: docs/runbook/{{ $labels.code }}.md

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
          summary: >-
            {{ $labels.service }} works, but could not fail over if its primary failed now.
          description: >-
            Run `tenure explain {{ $labels.service }}` to see what would block the failover, and fix that while the
            primary is still up.
          runbook: docs/runbook/README.md

      - alert: TenureWritesMaybeLost
        expr: |
          max by (cluster, service) (max_over_time(tenure_service_loss[1h]))
          > min by (cluster, service) (min_over_time(tenure_service_loss[1h]))
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.service }} may have lost acknowledged writes in a change of primary.
          description: >-
            Within the last hour, a new primary took over without proof that it had every acknowledged write. Run
            `tenure receipts {{ $labels.service }}` to see what may be missing.
          runbook: docs/runbook/writes-lost.md

      - alert: TenurePrimaryMoved
        expr: max by (cluster, service) (tenure_receipts_unacknowledged) > 0
        labels: { severity: info }
        annotations:
          summary: >-
            {{ $labels.service }} has failed over to a new primary.
          description: >-
            Run `tenure receipts {{ $labels.service }}` to see why, and whether writes were lost. Then clear this
            alert with `tenure service ack {{ $labels.service }}`.
          runbook: docs/runbook/failover-unacknowledged.md

      - alert: TenureFailoverNotAcknowledged
        expr: max by (cluster, service) (tenure_receipts_unacknowledged) > 0
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.service }} failed over more than a day ago, and no operator has acknowledged it.
          description: >-
            Run `tenure receipts {{ $labels.service }}` to see why, and whether writes were lost. Then clear this
            alert with `tenure service ack {{ $labels.service }}`.
          runbook: docs/runbook/failover-unacknowledged.md

      - alert: TenureAutomationPaused
        expr: max by (cluster, scope, name) (tenure_paused) == 1
        for: 4h
        labels: { severity: warning }
        annotations:
          summary: >-
            Automatic failover and repair have been paused for {{ $labels.scope }} {{ $labels.name }} for over 4
            hours.
          description: >-
            If the work is done, end the pause. `tenure status` shows its reason, and the exact `tenure resume`
            command.
          runbook: docs/runbook/automation-paused.md

      - alert: TenureNodeSilent
        expr: |
          max by (cluster, node) (tenure_node_up) == 0
          unless on (cluster, node) tenure_node_lifecycle{lifecycle="maintenance"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.node }} has sent no heartbeat for over 5 minutes.
          description: >-
            Check the machine, its network and its agent. If it is down on purpose, run
            `tenure node maintenance {{ $labels.node }}`.
          runbook: docs/runbook/node-silent.md

      - alert: TenureCopiesInDanger
        expr: max by (cluster, service) (sum without (fresh) (tenure_items_short{fresh=~"0|1"})) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: Items of {{ $labels.service }} are down to one up-to-date copy or none ({{ $value }} in all).
          description: >-
            One more failure could lose them. Run `tenure copies status --service {{ $labels.service }}` to see the progress of
            the repair, and bring back any storage node that is down.
          runbook: docs/runbook/items-under-replicated.md

      - alert: TenureHookStuck
        expr: max by (cluster, hook) (tenure_hook_delay_seconds) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Events reach the hook {{ $labels.hook }} {{ $value | humanizeDuration }} late, or not at all.
          description: >-
            The log of Tenure's leader says why a delivery failed. Check the program or URL that receives the events,
            and that the leader's server.toml has this hook.
          runbook: docs/runbook/hook-failing.md
