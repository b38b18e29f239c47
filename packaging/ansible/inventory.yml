---
# An example. The first three machines become Tenure's servers, so keep their order.
tenure:
  hosts:
    db-1: { ansible_host: 10.0.0.1 }
    db-2: { ansible_host: 10.0.0.2 }
    db-3: { ansible_host: 10.0.0.3 }
tenure_monitors:
  hosts:
    monitor-1: { ansible_host: 10.0.0.9 }
all:
  vars:
    tenure_cluster: prod-1
    tenure_package: /srv/packages/tenure.deb
    tenure_secret: "{{ vault_tenure_secret }}"
    tenure_backup_passphrase: "{{ vault_tenure_backup_passphrase }}"
