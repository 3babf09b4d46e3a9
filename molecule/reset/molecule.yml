---
# Takes a worker and then the whole swarm away, and looks for anything that is left. The scenario maintenance runs this test too.
prerun: false
driver:
  name: default
ansible:
  executor:
    args:
      ansible_playbook:
        - --inventory=${MOLECULE_PROJECT_DIRECTORY}/.cache/${SWARM_TEST_PREFIX:-swarm-test}/inventory
  env:
    HOSTS: 7@engine28-api144 8@trixie --managers 1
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
  name: reset
  # The tests themselves run the playbooks: what a host held before has to be known.
  test_sequence:
    - destroy
    - create
    - verify
    - destroy
