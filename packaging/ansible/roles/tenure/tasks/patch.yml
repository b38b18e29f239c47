---
- name: Take the lock, move the primaries away, and update the machine
  ansible.builtin.command:
    argv: [tenure, node, patch, --reboots, --, sh, -c, "{{ tenure_patch_command }}"]
  changed_when: true

- name: Reboot
  ansible.builtin.reboot:

- name: Wait until the machine is in sync, which ends its lock
  ansible.builtin.command:
    argv: [tenure, --json, node, show, "{{ tenure_name }}"]
  # A machine without a server has no right to ask that.
  delegate_to: "{{ tenure_server_hosts | first }}"
  register: tenure_node
  until: tenure_node.stdout | default('') is search('"lifecycle". *"active"')
  retries: 900
  delay: 2
  changed_when: false
