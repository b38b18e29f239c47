# Traefik in front of the peers of the service web. It finds them by Consul's API on a Tenure server.
entryPoints:
  web:
    address: 10.0.0.9:80

global:
  checkNewVersion: false

providers:
  consulCatalog:
    endpoint:
      address: 10.0.0.1:8500
    watch: true
    # Traefik would otherwise publish every service, your databases too. This rule matches only for web.
    defaultRule: '{{ if eq .Name "web" }}PathPrefix(`/`){{ else }}!PathPrefix(`/`){{ end }}'
