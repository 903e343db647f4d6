# Drains, restarts and resumes the nodes of a lab over WinRM, one at a time. If a step fails or takes longer than
# `move_timeout` seconds, the play resumes the node, cancels the live migrations, and stops.
#
#   hvc up two-nodes --winrm
#   hvc get inventory > inventory.yaml
#   ansible-playbook -i inventory.yaml examples/ansible/rolling-restart.yaml
- name: Restart each node without stopping a VM
  hosts: hyperv
  gather_facts: false # the setup module needs Windows
  serial: 1
  any_errors_fatal: true
  vars:
    move_timeout: 600
  tasks:
    - name: Restart the node once it is empty
      block:
        - name: Drain the node
          cluster_node:
            state: drained
            timeout: "{{ move_timeout }}"
          register: drained

        - name: Restart the node
          ansible.builtin.command:
            cmd: hvc {{ item }} {{ inventory_hostname | quote }}
            chdir: "{{ inventory_dir }}" # the lab's folder; Ansible would use that of this file
          loop: [stop --shutdown, start]
          delegate_to: localhost
          changed_when: true

        - name: Wait for WinRM
          ansible.builtin.wait_for:
            port: "{{ hostvars[inventory_hostname].ansible_port }}"
            timeout: 60
          delegate_to: localhost

        - name: Resume the node as soon as it has rejoined
          cluster_node:
            state: up
            timeout: "{{ move_timeout }}"
          register: resumed
          until: resumed is succeeded
          retries: 20
          delay: 1

        - name: Wait for the failback
          cluster_node:
            state: settled
            roles: "{{ drained.roles }}"
            timeout: "{{ move_timeout }}"

      rescue:
        - name: Resume the node and cancel the migrations
          cluster_node:
            state: aborted

        - name: Stop the play
          ansible.builtin.fail:
            msg: "Stopped at {{ inventory_hostname }}: {{ ansible_failed_result.msg | default('a step failed') }}"
