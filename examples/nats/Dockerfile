# One image for all three members. Any Debian image will do; this is the one that hvcluster's own containers use.
FROM python:3.15-slim
RUN apt-get update && apt-get install -y --no-install-recommends nats-server && rm -rf /var/lib/apt/lists/*
COPY nats.conf /
CMD ["nats-server", "-c", "/nats.conf"]
