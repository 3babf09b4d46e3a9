---
# Changes of the inventory, on hosts with engines 20.10, 26 and 28. The scenario default runs this test too.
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
  name: inventory
  test_sequence:
    - destroy
    - create
    - converge
    - verify
    - destroy
