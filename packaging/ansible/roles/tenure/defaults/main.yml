---
# docs/guides/ansible.md explains these, and the variables that have no default.
tenure_name: "{{ inventory_hostname_short }}"
tenure_address: "{{ ansible_host | default(inventory_hostname) }}"
tenure_servers: 3
tenure_adopt: true
tenure_database_password: ""
tenure_services: [redis-server, mysql-server, postgres-server]
tenure_options: []
tenure_prometheus_dir: /etc/prometheus
tenure_prometheus_user: prometheus
tenure_patch_command: >-
  {{ 'apt-get update && DEBIAN_FRONTEND=noninteractive apt-get -y -o Dpkg::Options::=--force-confold upgrade'
     if ansible_facts.pkg_mgr == 'apt' else 'dnf -y upgrade' }}
