---
prerun: false
dependency:
  name: galaxy
  enabled: false
driver:
  options:
    login_cmd_template: docker exec --interactive --tty {instance} bash
ansible:
  executor:
    args:
      ansible_playbook:
        - --inventory=${MOLECULE_SCENARIO_DIRECTORY}/inventory
  env:
    ANSIBLE_CONFIG: ${MOLECULE_PROJECT_DIRECTORY}/ansible.cfg
    # This password is public. It opens only the scenario's own vault.
    ANSIBLE_VAULT_PASSWORD_FILE: ${MOLECULE_SCENARIO_DIRECTORY}/vault-password
scenario:
  test_sequence: [destroy, create, converge, idempotence, verify, destroy]
  create_sequence: [create]
  converge_sequence: [create, converge]
  check_sequence: [destroy, create, converge, check, destroy]
  destroy_sequence: [destroy]
