---
- name: Install skopeo
  swarm.cluster.swarm_packages:
    commands: "{{ ansible_facts.cluster_host.platform.images | combine(ansible_facts.cluster_host.platform.certificates) }}"
    folder: "{{ swarm_engine_packages_dir | default('', true) or omit }}"
