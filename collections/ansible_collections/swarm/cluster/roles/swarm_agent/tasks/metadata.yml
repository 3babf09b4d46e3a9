---
# After the host's facts, and before any change. Services that come from Docker Swarm or from a backup count too.
- name: Stop before services lose the cloud's metadata service
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} is a cloud's host ({{ ansible_facts.cluster_host.metadata.cloud }}). Tasks are about
      to lose its metadata service, and with it the instance's credentials. List the services that need it, such as
      swarm_metadata_services: [shop_web], in group_vars/all.yml. If none does, write swarm_metadata_services: [].
      Then run the playbook again (docs/security.md#cloud-credentials)
  any_errors_fatal: true
  when: swarm_agent_objections.metadata
