---
- name: Reload the server
  ansible.builtin.systemd_service:
    name: tenure-server
    state: reloaded
