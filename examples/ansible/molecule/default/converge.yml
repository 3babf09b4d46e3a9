---
- name: Check the inventory
  ansible.builtin.import_playbook: guard.yml

- name: Start the hosts if they have stopped
  ansible.builtin.import_playbook: create.yml

- name: Run site.yml
  ansible.builtin.import_playbook: ../../site.yml

- name: Run preview.yml
  ansible.builtin.import_playbook: ../../preview.yml
