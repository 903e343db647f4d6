# The application of the PostgreSQL image. The first boot, which is part of the build, creates the database.
set -e
export PATH=/usr/lib/postgresql/15/bin:$PATH
if [ ! -d /data ]; then
    trap 'poweroff; sleep 60' EXIT
    printf 'root:x:0:0::/:/bin/sh\npostgres:x:100:100::/data:/bin/sh\n' > /etc/passwd
    printf 'root:x:0:\npostgres:x:100:\n' > /etc/group
    mkdir -p -m 700 /data
    chown postgres:postgres /data
    su postgres -c "$(which initdb) --data-checksums --no-locale --encoding=UTF8 --auth=trust --no-sync /data"
    echo 'host all all all trust' >> /data/pg_hba.conf
    cat >> /data/postgresql.conf << END
listen_addresses = '*'
unix_socket_directories = '/tmp'
shared_buffers = 32MB
max_wal_size = 128MB
jit = off
recovery_init_sync_method = syncfs
END
    sync
    echo 'the database is created'
    exit
fi
rm -f /data/postmaster.pid /tmp/.s.PGSQL.*  # after a crash, another process may have the pid in these files
exec start-stop-daemon -S -c postgres -x "$(which postgres)" -- -D /data
