---
# What can be checked whether or not the host has an engine yet.
- name: Keep the host's settings, and check those of a guest
  ansible.builtin.import_tasks: modes.yml

- name: Check the host
  ansible.builtin.import_tasks: facts.yml

- name: Check that the variables suit the host
  ansible.builtin.import_tasks: conflicts.yml
