---
- name: Write the passphrase of the backups
  ansible.builtin.copy:
    content: "{{ tenure_backup_passphrase }}\n"
    dest: /etc/tenure/passphrase
    group: tenure-server
    mode: "0640"
  no_log: true
  notify: Reload the server

- name: Make the directory of the backups
  ansible.builtin.file:
    path: /var/lib/tenure/backups
    state: directory
    owner: tenure-server
    mode: "0700"
  notify: Reload the server

# With a second [backup], the server could not start again.
- name: Look for backups that are set up already
  ansible.builtin.command:
    argv: [grep, -Eq, '^\s*(\[\s*backup\s*\]|backup\s*[.=])', /etc/tenure/server.toml]
  register: tenure_has_backups
  changed_when: false
  failed_when: tenure_has_backups.rc > 1

- name: Let the server write backups
  ansible.builtin.blockinfile:
    path: /etc/tenure/server.toml
    block: |
      [backup]
      dir = "/var/lib/tenure/backups"
      passphrase_file = "/etc/tenure/passphrase"
  when: tenure_has_backups.rc == 1
  notify: Reload the server
