# One image for all processes: a node runs `hvc --module node`, the array `hvc --module san`, and the orchestrator and
# console `hvc`. Dependencies are in their own layer, which is rebuilt only when the lock file changes.
#
# To use a package mirror, pass --build-arg PIP_INDEX_URL=... (`make docker-build` takes it from the environment).
# Behind a proxy with a private certificate authority, pass --build-arg PYTHON_IMAGE=... with an image that trusts it.
# Real VMs need QEMU, which is left out unless you pass --build-arg WITH_QEMU=1 (`hvc new image --qemu` does).
ARG PYTHON_IMAGE=python:3.15-slim

FROM ${PYTHON_IMAGE} AS libraries
ARG PIP_INDEX_URL=
ARG PIP_TRUSTED_HOST=
ENV PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_CACHE_DIR=1
RUN python3 -m venv /opt/hvcluster
COPY tools/locks/requirements-console.lock ./
RUN /opt/hvcluster/bin/pip install --no-deps --no-compile --require-hashes -r requirements-console.lock \
 && /opt/hvcluster/bin/python -m compileall -q -j 0 /opt/hvcluster/lib || true # some packages ship invalid example code

# hvcluster itself is installed under /own, so that it forms a small, separate layer.
FROM libraries AS build
WORKDIR /src
COPY . ./
# `hvc up --compose` compares the checksums with its own files, and reuses the image if they match.
RUN mkdir -p /own/opt/hvcluster \
 && find . -type f -exec sha256sum {} + >/own/opt/hvcluster/sources.sha256 \
 && /opt/hvcluster/bin/pip install --no-deps --no-build-isolation --root /own . \
 && cp -a /own/. / \
 && /opt/hvcluster/bin/pip check

# Remove installers, build tools, tests, extension sources and type stubs, which are not needed at run time.
FROM libraries AS lean
WORKDIR /opt/hvcluster/lib
RUN rm -rf python3*/site-packages/pip python3*/site-packages/pip-* python3*/site-packages/hatchling* \
 && find . -type d \( -name tests -o -name testing \) -prune -exec rm -rf {} + \
 && find . -type f \( -name '*.pyx' -o -name '*.pxd' -o -name '*.pyi' -o -name '*.c' -o -name '*.h' \) -delete

FROM ${PYTHON_IMAGE}
ARG WITH_QEMU=
RUN [ -z "$WITH_QEMU" ] || { apt-get update \
 && apt-get install -y --no-install-recommends qemu-system-x86 qemu-utils ovmf mtools \
 && rm -rf /var/lib/apt/lists/*; }
# Fixed ids keep volume ownership stable across builds. A new volume inherits the owner of its mount point.
RUN groupadd --gid 10001 hvcluster \
 && useradd --uid 10001 --gid 10001 --home-dir /var/lib/hvcluster --create-home hvcluster \
 && install -d -o hvcluster -g hvcluster /array /data /definition /files /genesis /guests \
 && install -d -o hvcluster -g hvcluster -m 700 /credentials
COPY --from=lean /opt/hvcluster /opt/hvcluster
COPY --from=build /own /
ENV PATH=/opt/hvcluster/bin:$PATH PYTHONUNBUFFERED=1
USER hvcluster
WORKDIR /var/lib/hvcluster
CMD ["hvc", "--help"]
