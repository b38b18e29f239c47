---
tenure_secrets_dir: /etc/tenure-setup
tenure_server_hosts: "{{ groups.tenure[: tenure_servers | int] }}"
tenure_machines: >-
  {%- set addresses = [] -%}
  {%- for host in groups.tenure -%}
  {%- set own = hostvars[host] -%}
  {%- set _ = addresses.append(own.tenure_address | default(own.ansible_host) | default(host)) -%}
  {%- endfor -%}
  {{ addresses }}
tenure_up: >-
  {{ ['tenure', '--json', 'cluster', 'up', tenure_cluster, '--machines', tenure_machines | join(','),
      '--servers', tenure_servers | string, '--address', tenure_address, '--name', tenure_name,
      '--secret-file', tenure_secrets_dir ~ '/founding']
     + (['--adopt'] if tenure_adopt | bool else [])
     + (['--password-file', tenure_secrets_dir ~ '/database'] if tenure_adopt | bool and tenure_database_password else [])
     + tenure_options }}
