---
# Four hosts over SSH, with engines 20.10, 26 and 28, from nothing to a swarm that bears losing any of them.
prerun: false
driver:
  name: default
ansible:
  executor:
    args:
      ansible_playbook:
        - --inventory=${MOLECULE_PROJECT_DIRECTORY}/.cache/${SWARM_TEST_PREFIX:-swarm-test}/inventory
  env:
    HOSTS: 1 2@engine28 3@engine28-containerd-api144 4@trixie --managers 3
    SCENARIO_TESTS: molecule/default/tests molecule/inventory/tests
    ANSIBLE_CONFIG: ${MOLECULE_PROJECT_DIRECTORY}/ansible.cfg
    # No run may depend on the facts of an earlier one.
    ANSIBLE_CACHE_PLUGIN: jsonfile
    ANSIBLE_CACHE_PLUGIN_CONNECTION: ${MOLECULE_PROJECT_DIRECTORY}/.cache/${SWARM_TEST_PREFIX:-swarm-test}/facts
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
  name: default
  test_sequence:
    - destroy
    - create
    - syntax
    - converge
    - idempotence
    - verify
    - destroy
