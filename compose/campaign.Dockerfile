# The hvcluster image plus Dask, for the scheduler and its workers.
ARG HVC_IMAGE=hvcluster:latest
FROM ${HVC_IMAGE}
ARG PIP_INDEX_URL=
ARG PIP_TRUSTED_HOST=
USER root
RUN python3 -m venv /tmp/pip \
 && /tmp/pip/bin/pip --python /opt/hvcluster/bin/python install --no-cache-dir 'distributed>=2025.1' \
 && rm -r /tmp/pip
USER hvcluster
