# Prometheus scrapes the peers of the service web, sick ones too. It finds them by Consul's API on a Tenure server.
scrape_configs:
  - job_name: web
    consul_sd_configs:
      - server: 10.0.0.1:8500
        services: [web]
        # After each change, Prometheus ignores the next ones for this long.
        refresh_interval: 1s
    relabel_configs:
      - source_labels: [__meta_consul_node]
        target_label: node
