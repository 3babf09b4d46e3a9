---
# Drains, reboots, prunes and resets hosts that hold data, with engines 20.10, 26 and 28.
prerun: false
driver:
  name: default
ansible:
  executor:
    args:
      ansible_playbook:
        - --inventory=${MOLECULE_PROJECT_DIRECTORY}/.cache/${SWARM_TEST_PREFIX:-swarm-test}/inventory
  env:
    HOSTS: 1 2@engine26 3@engine28-containerd-api144 --managers 3
    SCENARIO_TESTS: molecule/readme/tests/test_tasks.py molecule/maintenance/tests molecule/reset/tests
    ANSIBLE_CONFIG: ${MOLECULE_PROJECT_DIRECTORY}/ansible.cfg
  playbooks:
    create: ../shared/create.yml
    converge: ../shared/converge.yml
    verify: ../shared/verify.yml
    destroy: ../shared/destroy.yml
dependency:
  name: galaxy
  enabled: false
verifier:
  name: ansible
scenario:
  name: maintenance
  test_sequence:
    - destroy
    - create
    - converge
    - verify
    - destroy
