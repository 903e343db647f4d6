# Keeps QEMU's guest agent running for `hvc exec`. It has its own port, so the image's agent still gives the heartbeat.
cd /dev/hvcluster
while true; do
    # The kernel learns the names of the ports a moment after it has loaded their driver. Outside a lab there is none.
    for _ in $(seq 60); do
        name=$(grep -ls org.hvcluster.agent /sys/class/virtio-ports/*/name) && break
        sleep 0.5
    done
    [ -n "$name" ] || exit
    port=/dev/$(basename "${name%/name}")
    # The file does not exist. Naming it keeps the agent from reading the settings of the image's own agent.
    QGA_CONF=no-settings ./ld-linux-x86-64.so.2 --library-path "$PWD" ./qemu-ga -p "$port" -t "$PWD" -f "$PWD/pid"
    sleep 1
done
