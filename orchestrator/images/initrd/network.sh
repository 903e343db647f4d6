# Gets the address, the host name and the name server by DHCP. The lab's leases never expire, so no daemon remains.
hostname vm
ip link set lo up
[ -s /root/etc/hosts ] || printf '127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n' > /root/etc/hosts
[ -e /sys/class/net/eth0 ] || exit 0

ip link set eth0 up
chmod +x /etc/lease.sh
request="udhcpc -i eth0 -s /etc/lease.sh -f -q -T 1"
if ! $request -n -t 30 > /dev/null 2>&1; then
    echo "hvcluster: the network does not reply; starting without an address and with the host name vm"
    $request -A 1 > /dev/null 2>&1 &
fi
