FROM python:3.15-slim
RUN apt-get update && apt-get install -y --no-install-recommends postgresql \
    && rm -rf /var/lib/apt/lists/* /usr/lib/*/libLLVM* /usr/lib/*/libz3*
USER postgres
ENV PATH=/usr/lib/postgresql/17/bin:/usr/bin PGDATA=/var/lib/postgresql/data
RUN initdb && echo 'host all all all trust' >> $PGDATA/pg_hba.conf
CMD rm -f $PGDATA/postmaster.pid; \
    exec postgres -h '*' -c fsync=off -c shared_buffers=16MB -c jit=off -c recovery_init_sync_method=syncfs
