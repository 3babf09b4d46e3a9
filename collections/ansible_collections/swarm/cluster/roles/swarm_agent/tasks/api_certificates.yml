---
- name: Install the API certificates
  ansible.builtin.copy:
    src: "{{ swarm_agent_api_files }}/{{ item }}"
    dest: /etc/swarm-agent/api/
    mode: "0600"
    directory_mode: "0700"
  loop: [ca.pem, server-cert.pem, server-key.pem]
  diff: false
