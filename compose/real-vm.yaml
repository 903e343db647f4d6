# Adds a real VM, DB, to compose.yaml. It boots the disk image that HVC_VM_IMAGE names by its absolute path:
#
#   export HVC_VM_IMAGE=$PWD/postgres.vhdx
#   docker compose -f compose.yaml -f compose/real-vm.yaml up -d --build --wait
#   psql -h localhost -p 18081 -U postgres      the guest's port, whichever node runs the VM
#   docker compose exec console hvc get vm      which node that is
#   docker kill hvcluster-hyperv-2-1            the VM boots on another node
#
# HVC_GUEST_PORT (default 5432) and HVC_VM_MEMORY (default 512MiB) adapt it to another application. The image must be
# readable by all users. It is copied to the array once; `docker compose down -v` removes that copy. The guest is
# emulated, because the containers have no /dev/kvm.
services:
  definition:
    build: {args: {WITH_QEMU: "1"}}

  orchestrator: # adds the VM unless the cluster has it, then prints the cluster log
    command:
      - sh
      - -ec
      - |
        hvc status --wait 300 >/dev/null || true
        hvc get vm DB 2>/dev/null || hvc add vm DB --image /image --storage new \
          --port ${HVC_GUEST_PORT:-5432} --memory ${HVC_VM_MEMORY:-512MiB}
        touch /tmp/ready
        exec hvc log --follow
    healthcheck: {test: ["CMD", "test", "-e", "/tmp/ready"], interval: 4s, timeout: 3s, retries: 300}
    volumes:
      - type: bind
        source: ${HVC_VM_IMAGE:?set it to the absolute path of a bootable disk image}
        target: /image
        read_only: true
        bind: {create_host_path: false}
