---
- name: Look for Tenure
  ansible.builtin.stat:
    path: /usr/bin/tenure
    get_checksum: false
  register: tenure_program

# An upgrade restarts the server. On all machines at once, that would cost the quorum.
- name: Install Tenure where it is missing
  when: not tenure_program.stat.exists
  vars:
    tenure_copy: /var/cache/{{ tenure_package | basename }}
  block:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ tenure_package }}"
        dest: "{{ tenure_copy }}"
        mode: "0644"

    - name: Install the package with apt
      ansible.builtin.apt:
        deb: "{{ tenure_copy }}"
      when: ansible_facts.pkg_mgr == 'apt'

    - name: Install the package with dnf
      ansible.builtin.dnf:
        name: "{{ tenure_copy }}"
        disable_gpg_check: true
      when: ansible_facts.pkg_mgr != 'apt'
