# Runs a simulator campaign on a Dask cluster of containers:
#
#   docker compose build                                                         build the base image first
#   docker compose -f compose/campaign.yaml up -d --build --scale worker=4
#   docker compose -f compose/campaign.yaml logs -f campaign                     follow it until it ends
#
# Workers can be killed or added at any time; every seed is still counted exactly once. Running `up` again resumes a
# stopped campaign, and `docker compose -f compose/campaign.yaml down -v` discards it.
name: hvcluster-campaign

x-image: &image
  logging: {driver: json-file, options: {max-size: 16m, max-file: "2"}}
  image: hvcluster-campaign:latest
  pull_policy: never
  restart: "no"
  stop_grace_period: 2s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  networks: [campaign]

services:
  scheduler:
    <<: *image
    build:
      context: ..
      dockerfile: compose/campaign.Dockerfile
      args: [HVC_IMAGE, PIP_INDEX_URL, PIP_TRUSTED_HOST] # taken from the environment, if set
    command: ["dask", "scheduler", "--no-dashboard"]

  worker:
    <<: *image
    depends_on: [scheduler]
    # Each worker has one thread. Scale by adding workers.
    command: ["dask", "worker", "--no-dashboard", "--nthreads=1", "--local-directory=/tmp", "tcp://scheduler:8786"]
    deploy: {replicas: 2}

  campaign:
    <<: *image
    depends_on: [worker]
    command:
      - hvc
      - sim
      - explore
      - --dask=tcp://scheduler:8786
      - --random-lab
      - --minutes=3
      - --first=${FIRST:-1}
      - --seeds=${SEEDS:-20000}
      - --journal=/data/campaign.jsonl
      - --findings=/data
    volumes: ["campaign:/data"]

networks:
  campaign: {}

volumes:
  campaign: {}
