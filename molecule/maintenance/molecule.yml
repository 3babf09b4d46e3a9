---
# Drains, reboots, prunes and resets hosts that hold data.
prerun: false
driver:
  name: default
ansible:
  executor:
    args:
      ansible_playbook:
        - --inventory=${MOLECULE_PROJECT_DIRECTORY}/.cache/${SWARM_TEST_PREFIX:-swarm-test}/inventory
  env:
    HOSTS: 1 2 3 --managers 3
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
  # A fixture runs site.yml, because some tests remove hosts.
  test_sequence:
    - destroy
    - create
    - verify
    - destroy
