# A campaign of the simulator on a Dask cluster, here in containers of one machine:
#
#   docker compose build                                                         the image of the project, then
#   docker compose -f compose/campaign.yaml up -d --build --scale worker=4
#   docker compose -f compose/campaign.yaml logs -f campaign                     ends with the campaign
#
# A worker may be killed or added at any time: its seeds go to the others, and each counts once. The same command goes on
# where a campaign was stopped; `docker compose -f compose/campaign.yaml down -v` forgets it.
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
      args: [HVC_IMAGE, PIP_INDEX_URL, PIP_TRUSTED_HOST] # of the environment, where they are set there
    command: ["dask", "scheduler", "--no-dashboard"]

  worker:
    <<: *image
    depends_on: [scheduler]
    # One process of one thread: more processes, more workers.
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
