---
- name: Make a directory for the secrets
  ansible.builtin.file:
    path: "{{ tenure_secrets_dir }}"
    state: directory
    mode: "0700"

# Other users of a machine can see the arguments and the environment of Ansible's commands.
- name: Write the secrets to files
  ansible.builtin.copy:
    content: "{{ item.value }}\n"
    dest: "{{ tenure_secrets_dir }}/{{ item.key }}"
    mode: "0600"
  loop: "{{ {'founding': tenure_secret, 'database': tenure_database_password} | dict2items | selectattr('value') }}"
  no_log: true

# The machines wait for each other, so all must run at once, however few forks Ansible has.
- name: Start tenure cluster up
  ansible.builtin.command:
    argv: "{{ tenure_up }}"
  async: 900
  poll: 0
  register: tenure_job
  changed_when: false

- name: Wait for tenure cluster up
  ansible.builtin.async_status:
    jid: "{{ tenure_job.ansible_job_id }}"
  register: tenure_result
  until: tenure_result is finished
  retries: 450
  delay: 2
  changed_when: tenure_result.rc | default(1) == 0 and (tenure_result.stdout | from_json).changed
  failed_when:
    - tenure_result is finished
    - tenure_result.rc | default(1) != 0
    - tenure_result.stderr | default('') is not search('"error". *"denied"')

- name: Show what is left for you to do
  ansible.builtin.debug:
    msg: "{{ (tenure_result.stdout | from_json).next }}"
  when: tenure_result.rc == 0 and (tenure_result.stdout | from_json).next | length > 0

- name: Invite a machine that is new, or was rebuilt
  when: tenure_result.rc != 0
  vars:
    # A run with --limit has no results of the other machines.
    tenure_inviters: >-
      {{ tenure_server_hosts | map('extract', hostvars) | selectattr('tenure_result.rc', 'defined')
         | selectattr('tenure_result.rc', 'eq', 0) | map(attribute='inventory_hostname')
         + tenure_server_hosts | reject('in', ansible_play_hosts_all) }}
  block:
    - name: Check that a server is left
      ansible.builtin.assert:
        that: tenure_inviters | length > 0
        fail_msg: "No server can invite this machine. {{ tenure_result.stderr }}"
        quiet: true

    - name: Fetch a join token for one use
      ansible.builtin.command:
        argv: >-
          {{ ['tenure', 'invite', 'machine', tenure_name, '--for', '15m']
             + (['--as-server'] if inventory_hostname in tenure_server_hosts else [])
             + (['--services', tenure_services | join(',')] if tenure_services else []) }}
      delegate_to: "{{ tenure_inviters | first }}"
      throttle: 1
      register: tenure_invitation
      changed_when: true
      failed_when: false
      no_log: true

    - name: Check the invitation
      ansible.builtin.assert:
        that: tenure_invitation.rc == 0
        fail_msg: "{{ tenure_invitation.stderr }}"
        quiet: true

    - name: Run tenure cluster up with the token
      ansible.builtin.command:
        argv: "{{ tenure_up + ['--token-file', '/dev/stdin'] }}"
        stdin: "{{ tenure_invitation.stdout }}"
      changed_when: true

    # Only a server can start a service, and it does so once the last machine has joined.
    - name: Start the services that waited for this machine
      ansible.builtin.command:
        argv: "{{ hostvars[tenure_inviters | first].tenure_result.cmd }}"
      delegate_to: "{{ tenure_inviters | first }}"
      throttle: 1
      when: hostvars[tenure_inviters | first].tenure_result is defined
      register: tenure_started
      changed_when: tenure_started.rc == 0 and (tenure_started.stdout | from_json).changed
