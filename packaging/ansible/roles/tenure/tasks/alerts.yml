---
- name: Install the package
  ansible.builtin.import_tasks: package.yml

- name: Look for Prometheus's credentials
  ansible.builtin.stat:
    path: "{{ tenure_prometheus_dir }}/tenure.pem"
  register: tenure_credentials

- name: Get credentials for Prometheus
  when: not tenure_credentials.stat.exists
  no_log: true
  block:
    - name: Invite a reader
      ansible.builtin.command:
        argv: [tenure, invite, user, "prometheus-{{ tenure_name }}", --role, reader, --for, 15m]
      delegate_to: "{{ tenure_server_hosts | first }}"
      register: tenure_invitation
      changed_when: true

    - name: Join with the token
      ansible.builtin.shell:
        cmd: TENURE_JOIN_TOKEN=$(cat) tenure join --out {{ (tenure_prometheus_dir ~ '/tenure.pem') | quote }}
        stdin: "{{ tenure_invitation.stdout }}"
      changed_when: true

- name: Let Prometheus read its credentials
  ansible.builtin.file:
    path: "{{ tenure_prometheus_dir }}/tenure.pem"
    owner: "{{ tenure_prometheus_user }}"
    mode: "0600"

- name: Read the certificate of the CA
  ansible.builtin.command:
    argv: [tenure, access, ca, show, --credentials, "{{ tenure_prometheus_dir }}/tenure.pem"]
  register: tenure_ca
  changed_when: false

- name: Write the alert rules
  ansible.builtin.copy:
    src: alerts.yml
    dest: "{{ tenure_prometheus_dir }}/tenure-alerts.yml"
    mode: "0644"

- name: Write the CA, the job, and the renewal of the key
  ansible.builtin.copy:
    dest: "{{ item.path }}"
    content: "{{ item.text }}\n"
    mode: "0644"
  vars:
    tenure_scrape_job:
      job_name: tenure
      scrape_interval: 5s
      scheme: https
      tls_config: { ca_file: tenure-ca.pem, cert_file: tenure.pem, key_file: tenure.pem }
      static_configs:
        - targets: >-
            {{ tenure_machines[: tenure_servers | int] | map('regex_replace', '^(.*:.*)$', '[\\1]')
               | map('regex_replace', '$', ':7400') }}
  loop:
    - path: "{{ tenure_prometheus_dir }}/tenure-ca.pem"
      text: "{{ tenure_ca.stdout }}"
    - path: "{{ tenure_prometheus_dir }}/tenure-scrape.yml"
      text: "{{ {'scrape_configs': [tenure_scrape_job]} | to_nice_yaml }}"
    - path: /etc/cron.d/tenure-prometheus
      text: "@monthly root tenure access renew --credentials {{ (tenure_prometheus_dir ~ '/tenure.pem') | quote }}"
  loop_control:
    label: "{{ item.path }}"
