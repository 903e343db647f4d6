# Erases this guest's partition table, boot loader and kernel, and resets it.
if [ ! -f /run/hvcluster/environment ] || [ ! -f /opt/example/records.py ]; then
    echo "this is not a guest of the example; attach to one with hvc connect" >&2
    exit 1
fi
dd if=/dev/zero of=/dev/vda bs=1M count=32 conv=fsync
echo b > /proc/sysrq-trigger
