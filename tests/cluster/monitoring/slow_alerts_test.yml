# As alerts_test.yml, for alerts that take hours. Fewer evaluations keep the test short.
rule_files: [../../../docs/examples/alerts.yml]
evaluation_interval: 4m
tests:
  - name: a loss that no single server shows as a step
    interval: 1m
    input_series:
      - { series: 'tenure_service_loss{service="db", instance="1"}', values: 2x4 stale }
      - { series: 'tenure_service_loss{service="db", instance="2"}', values: _x6 3x70 }
      - &up { series: 'up{job="tenure"}', values: 1x400 }
    promql_expr_test:
      - { expr: &firing 'sum without (alertstate, severity) (ALERTS{alertstate="firing"})', eval_time: 5m }
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="TenureWritesMaybeLost", service="db"}', value: 1 }
      - { expr: *firing, eval_time: 70m }

  - name: a failover and a pause are forgotten
    interval: 4m
    input_series:
      - { series: 'tenure_receipts_unreviewed{service="db"}', values: 0 1x400 }
      - { series: 'tenure_causes{level="warning", subject="node db-1", code="automation-paused"}', values: 1x70 }
      - *up
    promql_expr_test:
      - { expr: *firing, eval_time: 1m }
      - expr: *firing
        eval_time: 3h
        exp_samples:
          - { labels: '{alertname="TenurePrimaryMoved", service="db"}', value: 1 }
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - { labels: '{alertname="TenurePrimaryMoved", service="db"}', value: 1 }
          - { labels: '{alertname="TenureWorkUnfinished", subject="node db-1", code="automation-paused"}', value: 1 }
