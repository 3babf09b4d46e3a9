---
# Each step checks the host itself, so an interrupted run is continued.
- name: List the SELinux modules
  ansible.builtin.command: semodule --list-modules=full --checksum
  timeout: 900
  register: swarm_agent_modules
  check_mode: false
  changed_when: false

# Not in /etc: semodule maps the file into memory, which the reference policy allows only for few types.
- name: Write the SELinux module
  swarm.cluster.swarm_files:
    files:
      - path: "{{ swarm_agent_policy_file }}"
        content: "{{ swarm_agent_policy }}"

- name: Load the SELinux module
  ansible.builtin.command: semodule --install={{ swarm_agent_policy_file }}
  timeout: 900
  when: swarm_agent_policy | ansible.builtin.hash('sha256') not in swarm_agent_modules.stdout
  changed_when: true

# systemd labels the directories that it creates, but not those that exist already.
- name: Restore the SELinux labels of the agent's files
  ansible.builtin.command: restorecon -Rvi /run/swarm-agent /var/lib/swarm-agent
  timeout: 900
  register: swarm_agent_relabelled
  changed_when: swarm_agent_relabelled.stdout != ''
