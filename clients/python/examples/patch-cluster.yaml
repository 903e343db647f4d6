# ansible-playbook patch-cluster.yaml -e patch='/bin/true'
#
# Patches a cluster host by host: its VMs leave by live migration, it is patched and started again, and takes VMs again. One
# that does not come back ends the play, so that the others are not touched. The commands are the product's cmdlets: on a
# Windows cluster, ansible.windows.win_shell runs the same ones without `hvc`.
- name: Find the nodes
  hosts: localhost
  connection: local
  gather_facts: false
  tasks:
    - name: Every node must be up before one is taken out
      ansible.builtin.command: hvc Get-ClusterNode -o json
      register: found
      changed_when: false
      failed_when: found.stdout | from_json | rejectattr('State', 'equalto', 'Up') | list | length > 0

    - name: One host at a time
      ansible.builtin.add_host:
        name: "{{ item.Name }}"
        groups: [cluster]
        ansible_connection: local
        ansible_python_interpreter: "{{ ansible_playbook_python }}"
      loop: "{{ found.stdout | from_json }}"
      changed_when: false

- name: Patch it
  hosts: cluster
  serial: 1
  any_errors_fatal: true
  gather_facts: false
  vars:
    patch: /bin/true # what patches a host
  tasks:
    - name: Its VMs leave
      ansible.builtin.command: hvc Suspend-ClusterNode {{ inventory_hostname }} -Drain -Wait

    - name: It is patched
      ansible.builtin.command: "{{ patch }}"

    - name: It is restarted
      ansible.builtin.command: hvc {{ item }}-ClusterNode {{ inventory_hostname }}
      loop: [Stop, Start]

    - name: It is back, and still paused
      ansible.builtin.command: hvc Get-ClusterNode {{ inventory_hostname }} -o json
      register: node
      changed_when: false
      until: node.rc == 0 and (node.stdout | from_json)[0].State == 'Paused'
      retries: 30
      delay: 1

    - name: It takes VMs again
      ansible.builtin.command: hvc Resume-ClusterNode {{ inventory_hostname }}
