# One image for every process of ours: a node is `hvc --module node`, the array `hvc --module san`, the orchestrator and the
# console `hvc`. Dependencies come from the lock, in a layer that only a changed lock builds again.
#
# Behind a mirror: docker build --build-arg PIP_INDEX_URL=... (or `make docker-build`, which passes the setting of
# the environment on). Behind a proxy with a certificate authority of its own: bring a base image that trusts it,
# docker build --build-arg PYTHON_IMAGE=...
ARG PYTHON_IMAGE=python:3.13-slim

FROM ${PYTHON_IMAGE} AS libraries
ARG PIP_INDEX_URL=
ARG PIP_TRUSTED_HOST=
ENV PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_NO_CACHE_DIR=1
RUN python3 -m venv /opt/hvcluster
COPY tools/locks/requirements-console.lock ./
RUN /opt/hvcluster/bin/pip install --no-deps --no-compile --require-hashes -r requirements-console.lock \
 && /opt/hvcluster/bin/python -m compileall -q -j 0 /opt/hvcluster/lib || true # some ship examples of broken code

# Our own packages are installed below /own, so that they are a small layer of their own.
FROM libraries AS build
WORKDIR /src
COPY . ./
RUN /opt/hvcluster/bin/pip install --no-deps --no-build-isolation --root /own . \
 && cp -a /own/. / \
 && /opt/hvcluster/bin/pip check

# What runs needs neither installers and builders, nor tests, sources of extensions and type stubs.
FROM libraries AS lean
WORKDIR /opt/hvcluster/lib
RUN rm -rf python3*/site-packages/pip python3*/site-packages/pip-* python3*/site-packages/hatchling* \
 && find . -type d \( -name tests -o -name testing \) -prune -exec rm -rf {} + \
 && find . -type f \( -name '*.pyx' -o -name '*.pxd' -o -name '*.pyi' -o -name '*.c' -o -name '*.h' \) -delete

FROM ${PYTHON_IMAGE}
# Fixed numbers, so that volumes keep their owner from one build to the next. A new volume takes on its folder's owner.
RUN groupadd --gid 10001 hvcluster \
 && useradd --uid 10001 --gid 10001 --home-dir /var/lib/hvcluster --create-home hvcluster \
 && install -d -o hvcluster -g hvcluster /data /definition /genesis
COPY --from=lean /opt/hvcluster /opt/hvcluster
COPY --from=build /own /
ENV PATH=/opt/hvcluster/bin:$PATH PYTHONUNBUFFERED=1 PYTHONSAFEPATH=1
USER hvcluster
WORKDIR /var/lib/hvcluster
CMD ["hvc", "--help"]
