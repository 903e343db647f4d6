# Sentinel keeps its default of 30 s until a server counts as down.
# Both programs rewrite their files, so these are written only at the first boot.
if [ ! -s sentinel.conf ]; then
    first=$(getent ahostsv4 redis1 | awk '{ print $1; exit }')
    printf 'protected-mode no\nappendonly yes\nappendfsync always\n' > redis.conf
    [ "$HOSTNAME" = redis1 ] || echo "replicaof $first 6379" >> redis.conf
    printf 'protected-mode no\nsentinel monitor main %s 6379 2\n' "$first" > sentinel.conf
    sync
fi
redis-server /data/sentinel.conf --sentinel &
exec redis-server /data/redis.conf
