---
# The account at which identities log in. The agent writes its keys, each with a forced command.
# Accounts of this role are recognised by their comment, so that no other account is changed or removed.
- name: Look up the SSH account and its group
  ansible.builtin.getent:
    database: "{{ item.database }}"
    service: "{{ item.service | default(omit) }}"
    key: "{{ omit if item.service is defined else swarm_agent_ssh_account }}"
    fail_key: false
  loop:
    - {database: passwd}
    - {database: group}
    - {database: passwd, service: files}  # a group does not list the accounts whose primary group it is
  register: swarm_agent_entries
  when: swarm_agent_ssh_account != ''

- name: Check the SSH account's name
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: swarm_agent_ssh_account ({{ swarm_agent_ssh_account }}) must be a name of
      lower-case letters, digits, - and _ that no other account, and no group with members, has on this host
  when:
    - swarm_agent_ssh_account != ''
    - swarm_agent_ssh_account not in ansible_facts.cluster_host.ssh_accounts
    - >-
      not swarm_agent_ssh_account
      | swarm.cluster.swarm_is_free_account(swarm_agent_entries.results | map(attribute='ansible_facts'))

- name: Remove a former SSH account
  ansible.builtin.user:
    name: "{{ item }}"
    state: absent
    force: true
  loop: "{{ ansible_facts.cluster_host.ssh_accounts | reject('equalto', swarm_agent_ssh_account) }}"

- name: Restrict the SSH account
  swarm.cluster.swarm_files:
    files:
      - path: /etc/ssh/sshd_config.d/swarm-agent.conf
        state: "{{ 'file' if swarm_agent_ssh_account else 'absent' }}"
        content: "{{ lookup('ansible.builtin.template', 'sshd.conf.j2') }}"
  register: swarm_agent_sshd_file

- name: Check sshd's configuration
  when: swarm_agent_ssh_account != '' and not ansible_check_mode
  block:
    - name: Check that sshd applies the restrictions
      ansible.builtin.command: sshd -T -C user={{ swarm_agent_ssh_account }},host=localhost,addr=127.0.0.1
      timeout: 300
      register: swarm_agent_sshd_settings
      changed_when: false
      # OpenSSH prints its keywords in mixed case from 10.4 on.
      failed_when: >-
        ['disableforwarding yes', 'authenticationmethods publickey', 'authorizedkeysfile ' ~ swarm_agent_ssh_keys | lower]
        is not subset(swarm_agent_sshd_settings.stdout_lines | map('lower'))
  rescue:
    - name: Keep the file if sshd did not respond
      ansible.builtin.fail:
        msg: "{{ inventory_hostname }}: sshd -T failed: {{ ansible_failed_result.msg }}"
      when: ansible_failed_result.cmd is not defined

    - name: Remove the file that sshd does not apply
      swarm.cluster.swarm_files:
        files:
          - {path: /etc/ssh/sshd_config.d/swarm-agent.conf, state: absent}

    - name: Fail without the restrictions
      ansible.builtin.fail:
        msg: >-
          {{ inventory_hostname }}: sshd does not apply /etc/ssh/sshd_config.d/swarm-agent.conf. Begin
          /etc/ssh/sshd_config with "Include /etc/ssh/sshd_config.d/*.conf".
          {{ swarm_agent_sshd_settings.stderr | default('') }}

# Before the account is created, so that an interrupted run repeats it. Debian's unit has the alias sshd only
# while it is enabled.
- name: Reload sshd # noqa: command-instead-of-module
  ansible.builtin.command: systemctl try-reload-or-restart 'ssh.servic[e]' 'sshd.servic[e]'
  timeout: 300
  changed_when: true
  when: swarm_agent_sshd_file is changed or ansible_facts.cluster_host.ssh_accounts != [swarm_agent_ssh_account]

# Its members can use every SSH identity, so it must not be a shared group such as users.
- name: Create the SSH account's group
  ansible.builtin.group:
    name: "{{ swarm_agent_ssh_account }}"
    system: true
  when: swarm_agent_ssh_account != ''

- name: Create the SSH account
  ansible.builtin.user:
    name: "{{ swarm_agent_ssh_account }}"
    comment: swarm-agent identities
    system: true
    group: "{{ swarm_agent_ssh_account }}"
    groups: []
    home: "{{ swarm_agent_ssh_keys | ansible.builtin.dirname }}"
    create_home: false
    shell: /bin/sh
  when: swarm_agent_ssh_account != ''

# sshd refuses a locked account. With the option of the module user, Ansible would mask every * in its output.
- name: Give the SSH account no password, without locking it
  ansible.builtin.command:
    argv:
      - sh
      - -c
      - getent shadow "$1" | grep -q '^[^:]*:[*]:' || { usermod --password '*' "$1" && echo changed; }
      - sh
      - "{{ swarm_agent_ssh_account }}"
    expand_argument_vars: false
  timeout: 300
  register: swarm_agent_ssh_password
  changed_when: swarm_agent_ssh_password.stdout == 'changed'
  when: swarm_agent_ssh_account != ''
