FROM python:3.15-slim
# Patroni 3.0.2 and a PostgreSQL that it supports are in Debian 12, so add that release to the image's sources.
RUN for file in /etc/apt/sources.list /etc/apt/sources.list.d/*; do \
        [ ! -f "$file" ] || { old=$(sed s/trixie/bookworm/g "$file"); printf '\n%s\n' "$old" >> "$file"; }; \
    done
RUN apt-get update && apt-get install -y --no-install-recommends 'patroni=3.0.2-*' python3-etcd postgresql-15 etcd-server \
    && rm -rf /var/lib/apt/lists/* /usr/lib/*/libLLVM* /usr/lib/*/libz3* /var/lib/postgresql/15
# With Debian's psutil, Patroni can lose track of PostgreSQL once the clock has jumped after a pause (see findings/).
RUN pip install --no-cache-dir --target /opt/psutil psutil==7.2.2
ENV PYTHONPATH=/opt/psutil
COPY patroni.yml start.sh /
USER postgres
ENV PATH=/usr/lib/postgresql/15/bin:/usr/bin
WORKDIR /var/lib/postgresql
CMD ["sh", "/start.sh"]
