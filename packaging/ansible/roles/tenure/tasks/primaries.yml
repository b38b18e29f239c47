---
- name: List the services
  ansible.builtin.command:
    argv: [tenure, --json, service, list]
  delegate_to: "{{ tenure_server_hosts | first }}"
  run_once: true  # noqa: run-once[task]
  register: tenure_listed
  changed_when: false

- name: Sort the machine
  ansible.builtin.group_by:
    key: tenure_{{ 'with' if tenure_primaries | select('eq', tenure_name) | list else 'without' }}_primary
  vars:
    tenure_primaries: >-
      {{ tenure_listed.stdout | from_json | selectattr('assignment.primary.node', 'defined')
         | map(attribute='assignment.primary.node') }}
  changed_when: false
