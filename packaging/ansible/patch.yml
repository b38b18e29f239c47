---
- name: Find the machines that have a primary
  hosts: tenure
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Ask the cluster
      ansible.builtin.include_role:
        name: tenure
        tasks_from: primaries

# Those with a primary come last, so that it moves only once, and to a machine that is patched.
- name: Patch and reboot the machines in turn
  hosts: tenure_without_primary:tenure_with_primary
  become: true
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Patch this machine
      ansible.builtin.include_role:
        name: tenure
        tasks_from: patch
