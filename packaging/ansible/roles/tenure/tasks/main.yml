---
- name: Check the variables
  ansible.builtin.assert:
    that:
      - tenure_cluster is defined
      - tenure_package is defined
      - tenure_secret is defined
      - tenure_backup_passphrase is defined
    fail_msg: Set tenure_cluster, tenure_package, tenure_secret and tenure_backup_passphrase. See docs/guides/ansible.md
    quiet: true

- name: Install the package
  ansible.builtin.import_tasks: package.yml

- name: Bring the machine into the cluster
  ansible.builtin.import_tasks: up.yml

- name: Set up the backups
  ansible.builtin.import_tasks: backups.yml
  when: inventory_hostname in tenure_server_hosts
