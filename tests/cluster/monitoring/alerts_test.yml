# Tests of docs/examples/alerts.yml, for `promtool test rules`. Each check lists all alerts that fire at its time.
rule_files: [../../../docs/examples/alerts.yml]
evaluation_interval: 15s
tests:
  - name: an election is no alert, a lost quorum is
    interval: 15s
    input_series:
      - { series: 'tenure_raft_has_leader', values: 1 0 1 1 0x8 }
      - &up { series: 'up{job="tenure", instance="10.0.0.1:7400"}', values: 1x400 }
    promql_expr_test:
      - { expr: &firing 'sum without (alertstate, severity) (ALERTS{alertstate="firing"})', eval_time: 15s }
      - expr: *firing
        eval_time: 75s
        exp_samples:
          - { labels: '{alertname="TenureNoLeader"}', value: 1 }

  - name: all servers of one cluster are down
    interval: 15s
    input_series:
      - { series: 'up{job="tenure", cluster="a"}', values: 0x8 }
      - { series: 'up{job="tenure", cluster="b"}', values: 1x8 }
    promql_expr_test:
      - expr: *firing
        eval_time: 30s
        exp_samples:
          - { labels: '{alertname="TenureNoLeader", cluster="a"}', value: 1 }

  - name: Prometheus scrapes no server
    interval: 15s
    input_series:
      - { series: 'up{job="other"}', values: 1x8 }
    promql_expr_test:
      - expr: *firing
        eval_time: 30s
        exp_samples:
          - { labels: '{alertname="TenureNoLeader", job="tenure"}', value: 1 }

  - name: a voter is cut off, and a learner does not replace it
    interval: 15s
    input_series:
      - { series: 'tenure_raft_has_leader{instance="1"}', values: 1x40 }
      - { series: 'tenure_raft_is_voter{instance="1"}', values: 1x40 }
      - { series: 'tenure_raft_voters{instance="1"}', values: 3x40 }
      - { series: 'tenure_raft_has_leader{instance="2"}', values: 1x40 }
      - { series: 'tenure_raft_is_voter{instance="2"}', values: 1x40 }
      - { series: 'tenure_raft_voters{instance="2"}', values: 3x40 }
      - { series: 'tenure_raft_has_leader{instance="3"}', values: 1x11 0x28 }
      - { series: 'tenure_raft_is_voter{instance="3"}', values: 1x40 }
      - { series: 'tenure_raft_voters{instance="3"}', values: 3x40 }
      - { series: 'tenure_raft_has_leader{instance="4"}', values: 1x40 }
      - { series: 'tenure_raft_is_voter{instance="4"}', values: 0x40 }
      - { series: 'tenure_raft_voters{instance="4"}', values: 3x40 }
      - *up
    promql_expr_test:
      - { expr: *firing, eval_time: 4m }
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TenureOneMoreServerEndsQuorum"}', value: 1 }

  - name: a single server is a choice
    interval: 15s
    input_series:
      - { series: 'tenure_raft_has_leader{instance="1"}', values: 1x40 }
      - { series: 'tenure_raft_is_voter{instance="1"}', values: 1x40 }
      - { series: 'tenure_raft_voters{instance="1"}', values: 1x40 }
      - *up
    promql_expr_test:
      - { expr: *firing, eval_time: 5m }

  - name: three new leaders are a rolling restart, four are not
    interval: 15s
    input_series:
      - { series: 'tenure_raft_leader_changes_total', values: 0x60 1 2 3x8 4x8 }
      - *up
    promql_expr_test:
      - { expr: *firing, eval_time: 17m }
      - expr: *firing
        eval_time: 19m
        exp_samples:
          - { labels: '{alertname="TenureLeaderFlaps"}', value: 1 }

  - name: a disk is slow often, another one seldom
    interval: 15s
    input_series:
      - { series: 'tenure_log_sync_duration_seconds_bucket{instance="often", le="0.05"}', values: 0+950x40 }
      - { series: 'tenure_log_sync_duration_seconds_bucket{instance="often", le="0.1"}', values: 0+1000x40 }
      - { series: 'tenure_log_sync_duration_seconds_bucket{instance="often", le="+Inf"}', values: 0+1000x40 }
      - { series: 'tenure_log_sync_duration_seconds_bucket{instance="seldom", le="0.05"}', values: 0+995x40 }
      - { series: 'tenure_log_sync_duration_seconds_bucket{instance="seldom", le="0.1"}', values: 0+1000x40 }
      - { series: 'tenure_log_sync_duration_seconds_bucket{instance="seldom", le="+Inf"}', values: 0+1000x40 }
      - *up
    promql_expr_test:
      - { expr: *firing, eval_time: 5m }
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TenureSlowDisk", instance="often"}', value: 1 }

  - name: an outage raises one alert, for its cause
    interval: 15s
    input_series:
      - { series: 'tenure_service_status{service="db"}', values: 0 2 0 2x12 }
      - { series: 'tenure_causes{level="critical", subject="service db", node="db-1", code="instance-down"}', values: _ 1 stale 1x12 }
      - *up
    promql_expr_test:
      - { expr: *firing, eval_time: 15s }
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="TenureCritical", subject="service db", node="db-1", code="instance-down"}', value: 1 }
    alert_rule_test:
      - eval_time: 3m
        alertname: TenureCritical
        exp_alerts:
          - exp_labels: { severity: critical, subject: service db, node: db-1, code: instance-down }
            exp_annotations:
              summary: service db on db-1 is the cause of an outage (instance-down).
              description: Run `tenure status`. It says what to do, and what follows from this cause.
              runbook: docs/runbook/README.md
              runbook_url: https://10.0.0.1:7400/runbook/instance-down

  - name: a service is down, and its cause keeps changing
    interval: 5s
    input_series:
      - { series: 'tenure_service_status{service="db"}', values: 2x20 }
      - { series: 'tenure_causes{level="critical", subject="service db", code="writes-failing"}', values: 1 stale }
      - *up
    promql_expr_test:
      - expr: *firing
        eval_time: 75s
        exp_samples:
          - { labels: '{alertname="TenureServiceDown", service="db"}', value: 1 }

  - name: any warning that lasts is an alert, and a disk that fills up does not wait
    interval: 15s
    input_series:
      - { series: 'tenure_causes{level="warning", subject="server 2", code="disk-low"}', values: 1x130 }
      - { series: 'tenure_causes{level="warning", subject="service db", code="pledges-failing"}', values: 1x130 }
      - { series: 'tenure_causes{level="unknown", subject="service web", code="no-agent"}', values: 1x130 }
      - { series: 'tenure_causes{level="warning", subject="node db-1", code="node-patching"}', values: 1x130 }
      - *up
    promql_expr_test:
      - expr: *firing
        eval_time: 75s
        exp_samples:
          - &disk { labels: '{alertname="TenureDiskLow", subject="server 2", code="disk-low"}', value: 1 }
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - *disk
          - &pledges { labels: '{alertname="TenureWarning", subject="service db", code="pledges-failing"}', value: 1 }
          - &agent { labels: '{alertname="TenureWarning", subject="service web", code="no-agent"}', value: 1 }
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - *disk
          - *pledges
          - *agent
          - { labels: '{alertname="TenurePatchStuck", subject="node db-1", code="node-patching"}', value: 1 }

  - name: a reboot in a patch night pages nobody
    interval: 15s
    input_series:
      - { series: 'tenure_causes{level="warning", subject="node db-1", code="node-patching"}', values: 1x40 }
      - { series: 'tenure_service_failover_ready{service="db"}', values: 0x40 }
      - { series: 'tenure_service_status{service="db"}', values: 1x40 }
      - { series: 'tenure_service_replicas_wanted{service="db"}', values: 2x40 }
      - { series: 'tenure_raft_has_leader{instance="2"}', values: 1x40 }
      - { series: 'tenure_raft_is_voter{instance="2"}', values: 1x40 }
      - { series: 'tenure_raft_voters{instance="2"}', values: 3x40 }
      - *up
    promql_expr_test:
      - { expr: *firing, eval_time: 10m }

  - name: a failover would fail, and that is no choice
    interval: 15s
    input_series:
      - { series: 'tenure_service_failover_ready{service="db"}', values: 1x3 0x16 }
      - { series: 'tenure_service_status{service="db"}', values: 1x20 }
      - { series: 'tenure_service_replicas_wanted{service="db"}', values: 2x20 }
      - { series: 'tenure_service_failover_ready{service="alone"}', values: 0x20 }
      - { series: 'tenure_service_status{service="alone"}', values: 1x20 }
      - { series: 'tenure_service_replicas_wanted{service="alone"}', values: 0x20 }
      - { series: 'tenure_service_failover_ready{service="paused"}', values: 0x20 }
      - { series: 'tenure_service_status{service="paused"}', values: 1x20 }
      - { series: 'tenure_service_replicas_wanted{service="paused"}', values: 2x20 }
      - { series: 'tenure_service_failover_blocked{service="paused", code="automation-paused"}', values: 1x20 }
      - *up
    promql_expr_test:
      - { expr: *firing, eval_time: 135s }
      - expr: *firing
        eval_time: 150s
        exp_samples:
          - { labels: '{alertname="TenureFailoverWouldFail", service="db"}', value: 1 }

  - name: one fresh copy is a danger, two are not
    interval: 15s
    input_series:
      - { series: 'tenure_items_short{service="git", fresh="1"}', values: 7x50 }
      - { series: 'tenure_items_short{service="pages", fresh="2"}', values: 7x50 }
      - *up
    promql_expr_test:
      - { expr: *firing, eval_time: 9m }
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TenureCopiesInDanger", service="git"}', value: 1 }

  - name: one hook is stuck, another one is busy
    interval: 15s
    input_series:
      - { series: 'tenure_hook_delay_seconds{hook="chat"}', values: 0+15x30 }
      - { series: 'tenure_hook_delay_seconds{hook="busy"}', values: 2x30 }
      - *up
    promql_expr_test:
      - { expr: *firing, eval_time: 5m }
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TenureHookStuck", hook="chat"}', value: 1 }
