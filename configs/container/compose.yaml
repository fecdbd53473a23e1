# Three nodes on one machine. Before the first start, build the image and create cluster.env in this directory, as
# described in docs/run/containers.md. The console is at http://127.0.0.1:7411/console, and on ports 7421 and 7431.
#
# Applications on this machine connect through the Sentinels at 127.0.0.1:7417, :7427, and :7437. If they run in the
# same network as these containers, advertise node-N:7406 and node-N:7407 instead.

name: curfew

x-settings: &settings
  CURFEW__NODE__SUPERVISED: "true"
  CURFEW__CLUSTER__PEERS: >-
    [{ id = 1, peer = "node-1:7402", api = "127.0.0.1:7410" },
    { id = 2, peer = "node-2:7402", api = "127.0.0.1:7420" },
    { id = 3, peer = "node-3:7402", api = "127.0.0.1:7430" }]
  CURFEW__CLUSTER__ISSUER: http://127.0.0.1:7410
  # The ports below are reachable only from this machine, so the API needs no certificate. For clients on other
  # machines, add a TLS proxy and set its URL as the issuer before the first start.
  CURFEW__API__LISTEN: 0.0.0.0:7400
  CURFEW__API__BEHIND_TLS_PROXY: "true"
  # The same applies to the admin API, the console, and the Redis-compatible endpoint.
  CURFEW__ADMIN__LISTEN: 0.0.0.0:7401
  CURFEW__ADMIN__BEHIND_TLS_PROXY: "true"
  CURFEW__REDIS__LISTEN: 0.0.0.0:7406
  CURFEW__REDIS__BEHIND_TLS_PROXY: "true"
  CURFEW__SENTINEL__LISTEN: 0.0.0.0:7407

x-node: &node
  image: localhost/curfew
  env_file: [cluster.env]
  mem_limit: 1g # without a limit, each node plans for the whole machine
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  stop_grace_period: 630s # a node needs at most 10 s, unless it waits for session locks

services:
  node-1:
    <<: *node
    environment:
      <<: *settings
      CURFEW__NODE__ID: "1"
      CURFEW__REDIS__ADVERTISE: 127.0.0.1:7416
      CURFEW__SENTINEL__ADVERTISE: 127.0.0.1:7417
    ports: ["127.0.0.1:7410:7400", "127.0.0.1:7411:7401", "127.0.0.1:7416:7406", "127.0.0.1:7417:7407"]
    volumes: ["node-1:/data"]
  node-2:
    <<: *node
    environment:
      <<: *settings
      CURFEW__NODE__ID: "2"
      CURFEW__REDIS__ADVERTISE: 127.0.0.1:7426
      CURFEW__SENTINEL__ADVERTISE: 127.0.0.1:7427
    ports: ["127.0.0.1:7420:7400", "127.0.0.1:7421:7401", "127.0.0.1:7426:7406", "127.0.0.1:7427:7407"]
    volumes: ["node-2:/data"]
  node-3:
    <<: *node
    environment:
      <<: *settings
      CURFEW__NODE__ID: "3"
      CURFEW__REDIS__ADVERTISE: 127.0.0.1:7436
      CURFEW__SENTINEL__ADVERTISE: 127.0.0.1:7437
    ports: ["127.0.0.1:7430:7400", "127.0.0.1:7431:7401", "127.0.0.1:7436:7406", "127.0.0.1:7437:7407"]
    volumes: ["node-3:/data"]
  # `docker compose run --rm apply` applies declaration.toml. This service has a profile because `docker compose up
  # --wait` treats a container that exits as a failure. It has no `depends_on`, because Compose would then recreate all
  # nodes at once whenever their image or settings have changed.
  apply:
    <<: *node
    profiles: [apply]
    env_file: [cluster.env, keys.env]
    command: apply /declaration.toml --wait 5m --admin-url http://node-1:7401,http://node-2:7401,http://node-3:7401
    volumes: ["./declaration.toml:/declaration.toml:ro,z"]
    healthcheck: { disable: true }
    restart: "no"
    stop_grace_period: 1s

volumes:
  node-1:
  node-2:
  node-3:
