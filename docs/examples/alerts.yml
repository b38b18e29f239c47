# Alert rules for Prometheus. docs/reference/metrics.md explains them. The annotation "runbook" of each alert is the
# path of the page that says what to do, or of the index of codes. "runbook_url" links to the page at a server that is up.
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
          runbook: docs/runbook/servers-down.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/no-quorum

      # A server that is cut off still answers scrapes. So this counts the voters that have a leader. A machine that
      # is being patched has its own alert.
      - alert: TenureOneMoreServerEndsQuorum
        expr: |
          (sum by (cluster) (tenure_raft_has_leader * tenure_raft_is_voter) > 0)
          <= floor(max by (cluster) (tenure_raft_voters * tenure_raft_has_leader) / 2) + 1
          < max by (cluster) (tenure_raft_voters * tenure_raft_has_leader)
          unless on (cluster) tenure_causes{code="node-patching"}
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Tenure will lose its quorum if one more server fails.
          description: >-
            A server is down or cut off. Run `tenure raft status` to see which one, and repair or replace it before
            you stop any other.
          runbook: docs/runbook/servers-down.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/server-unreachable

      # A rolling restart of three servers can change the leader three times.
      - alert: TenureLeaderFlaps
        expr: max by (cluster) (round(increase(tenure_raft_leader_changes_total[15m]))) > 3
        labels: { severity: warning }
        annotations:
          summary: Tenure's Raft leader has changed {{ $value }} times in 15 minutes.
          description: >-
            No service can fail over during an election. Check the servers for packet loss, slow disks and CPU
            starvation.
          runbook: docs/runbook/servers-down.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/server-behind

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
          runbook: docs/runbook/disks.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/disk-slow

      # This rule and the next four cover every cause that `tenure status` shows. A cause has the level of its worst
      # consequence, and the consequences raise no alerts of their own.
      - alert: TenureCritical
        expr: |
          max by (cluster, subject, node, code) (
            tenure_causes{level="critical"}
          )
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.subject }}{{ with $labels.node }} on {{ . }}{{ end }} is the cause of an outage ({{ $labels.code }}).
          description: Run `tenure status`. It says what to do, and what follows from this cause.
          runbook: docs/runbook/README.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/{{ $labels.code }}

      - alert: TenureWarning
        expr: |
          max by (cluster, subject, node, code) (
            tenure_causes{level!="critical", code!~"disk-low|node-patching",
              code!~"automation-paused|node-out-of-service|not-started|failover-unreviewed|upgrade-not-finalized|join-token-open"}
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.subject }}{{ with $labels.node }} on {{ . }}{{ end }} needs attention ({{ $labels.code }}).
          description: Run `tenure status`. It says what to do, and what follows from this cause.
          runbook: docs/runbook/README.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/{{ $labels.code }}

      - alert: TenureDiskLow
        expr: |
          max by (cluster, subject, node, code) (
            tenure_causes{level!="critical", code="disk-low"}
          )
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.subject }}{{ with $labels.node }} on {{ . }}{{ end }} is running out of disk space ({{ $labels.code }}).
          description: Run `tenure status`. It says what to do, and what follows from this cause.
          runbook: docs/runbook/README.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/{{ $labels.code }}

      - alert: TenurePatchStuck
        expr: |
          max by (cluster, subject, node, code) (
            tenure_causes{level!="critical", code="node-patching"}
          )
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.subject }}{{ with $labels.node }} on {{ . }}{{ end }} has kept the lock of `tenure node patch` for 30 minutes ({{ $labels.code }}).
          description: Run `tenure status`. It says what to do, and what follows from this cause.
          runbook: docs/runbook/README.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/{{ $labels.code }}

      # An operator has begun each of these, and may have forgotten to finish it.
      - alert: TenureWorkUnfinished
        expr: |
          max by (cluster, subject, node, code) (
            tenure_causes{level!="critical",
              code=~"automation-paused|node-out-of-service|not-started|failover-unreviewed|upgrade-not-finalized|join-token-open"}
          )
        for: 4h
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.subject }}{{ with $labels.node }} on {{ . }}{{ end }} has been waiting for an operator for 4 hours ({{ $labels.code }}).
          description: Run `tenure status`. It says what to do, and what follows from this cause.
          runbook: docs/runbook/README.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/{{ $labels.code }}

      # A cause that keeps changing would restart the timers above for ever.
      - alert: TenureServiceDown
        expr: |
          max by (cluster, service) (tenure_service_status == 2)
          unless on (cluster) ALERTS{alertname="TenureCritical", alertstate="firing"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.service }} is down.
          description: >-
            Run `tenure status`. It shows the cause, and a code in brackets that names the runbook entry to follow.
          runbook: docs/runbook/README.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/README

      # A pause and a patch are decisions, and have their own alerts. The longest pause between failovers, 60 s by
      # default, must not fire this one.
      - alert: TenureFailoverWouldFail
        expr: |
          max by (cluster, service) (
            tenure_service_failover_ready
            and tenure_service_status < 2
            and tenure_service_replicas_wanted > 0
            unless ignoring (code) tenure_service_failover_blocked{code="automation-paused"}
            unless tenure_service_epoch == 0
          ) == 0
          unless on (cluster) tenure_causes{code="node-patching"}
        for: 90s
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.service }} works, but could not fail over if its primary failed now.
          description: >-
            Run `tenure explain {{ $labels.service }}` to see what would block the failover, and fix that while the
            primary is still up.
          runbook: docs/runbook/README.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/README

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
          runbook: docs/runbook/after-failover.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/writes-lost

      - alert: TenurePrimaryMoved
        expr: max by (cluster, service) (tenure_receipts_unreviewed) > 0
        labels: { severity: info }
        annotations:
          summary: >-
            {{ $labels.service }} has failed over to a new primary.
          description: >-
            Run `tenure receipts {{ $labels.service }}` to see why, and whether writes were lost. Then clear this
            alert with `tenure service review {{ $labels.service }}`.
          runbook: docs/runbook/after-failover.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/failover-unreviewed

      - alert: TenureCopiesInDanger
        expr: max by (cluster, service) (sum without (fresh) (tenure_items_short{fresh=~"0|1"})) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: Items of {{ $labels.service }} are down to one up-to-date copy or none ({{ $value }} in all).
          description: >-
            One more failure could lose them. Run `tenure copies status --service {{ $labels.service }}` to see the progress of
            the repair, and bring back any storage node that is down.
          runbook: docs/runbook/storage-nodes.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/items-under-replicated

      - alert: TenureHookStuck
        expr: max by (cluster, hook) (tenure_hook_delay_seconds) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Events reach the hook {{ $labels.hook }} {{ $value | humanizeDuration }} late, or not at all.
          description: >-
            The log of Tenure's leader says why a delivery failed. Check the program or URL that receives the events,
            and that the leader's server.toml has this hook.
          runbook: docs/runbook/server-task-failing.md
          runbook_url: >-
            https://{{ with query "topk(1, up{job='tenure'})" }}{{ first . | label "instance" }}{{ end }}/runbook/hook-failing
