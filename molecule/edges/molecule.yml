---
# What happens rarely: the socket moved, bad input, the built tarball. Part of `./run test-all`.
prerun: false
driver:
  name: default
ansible:
  executor:
    args:
      ansible_playbook:
        - --inventory=${MOLECULE_PROJECT_DIRECTORY}/.cache/${SWARM_TEST_PREFIX:-swarm-test}/inventory
  env:
    HOSTS: 1 2 3 4 --managers 3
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
  name: edges
  test_sequence:
    - destroy
    - create
    - syntax
    - converge
    - verify
    - destroy
