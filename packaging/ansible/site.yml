---
- name: Build or repair the cluster
  hosts: tenure
  become: true
  roles:
    - tenure

- name: Give Prometheus its credentials and the alert rules
  hosts: tenure_monitors
  become: true
  tasks:
    - name: Set up the alerts
      ansible.builtin.include_role:
        name: tenure
        tasks_from: alerts
