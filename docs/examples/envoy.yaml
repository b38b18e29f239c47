# With this file, 127.0.0.1:6379 is always the primary of redis-server: `envoy -c envoy.yaml`. See docs/guides/envoy.md.
node: { id: app-1, cluster: apps }

static_resources:
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: 6379 } }
      filter_chains:
        - filters:
            - name: envoy.filters.network.tcp_proxy
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
                stat_prefix: redis
                cluster: redis-server/primary

  clusters:
    # Envoy asks Tenure for this name: SERVICE, SERVICE/primary or SERVICE/replicas.
    - name: redis-server/primary
      type: EDS
      connect_timeout: 1s
      # If you add health checks, these two lines keep Envoy from using an instance that it should not.
      common_lb_config: { healthy_panic_threshold: { value: 0 } }
      ignore_health_on_host_removal: true
      eds_cluster_config:
        eds_config:
          api_config_source:
            api_type: GRPC
            set_node_on_first_message_only: true
            grpc_services:
              - envoy_grpc:
                  cluster_name: tenure
                  # By default Envoy waits up to 30 s before it tries the next server.
                  retry_policy: { retry_back_off: { base_interval: 0.1s, max_interval: 1s } }

    # The API addresses of Tenure's servers.
    - name: tenure
      connect_timeout: 1s
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config:
            # Without pings, Envoy would not notice a silent server.
            http2_protocol_options: { connection_keepalive: { interval: 1s, timeout: 2s } }
      load_assignment:
        cluster_name: tenure
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 10.0.0.1, port_value: 7400 } } }
              - endpoint: { address: { socket_address: { address: 10.0.0.2, port_value: 7400 } } }
              - endpoint: { address: { socket_address: { address: 10.0.0.3, port_value: 7400 } } }
