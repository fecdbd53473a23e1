# Three nodes on one machine. Build the image with `scripts/image`. Before the first start, create the cluster secret,
# which all nodes share, in this directory:
#
#   (umask 077; echo "CURFEW_CLUSTER_SECRET=$(podman run --rm localhost/curfew secret new)" > cluster.env)
#
# The nodes form a cluster automatically. node-1 holds the root API key, so run commands there:
#
#   podman-compose exec node-1 curfew cluster status
#
# Applications on this machine connect through the Sentinels at 127.0.0.1:7417, :7427, and :7437. If they run in the
# same network as these containers, advertise node-N:7406 and node-N:7407 instead.

name: curfew

x-settings: &settings
  CURFEW__CLUSTER__PEERS: >-
    [{ id = 1, peer = "node-1:7402", api = "127.0.0.1:7410" },
    { id = 2, peer = "node-2:7402", api = "127.0.0.1:7420" },
    { id = 3, peer = "node-3:7402", api = "127.0.0.1:7430" }]
  CURFEW__CLUSTER__ISSUER: http://127.0.0.1:7410
  # The ports below are reachable only from this machine, so the API needs no certificate. For clients on other
  # machines, add a TLS proxy and set its URL as the issuer before the first start.
  CURFEW__API__LISTEN: 0.0.0.0:7400
  CURFEW__API__BEHIND_TLS_PROXY: "true"
  # The same applies to the Redis-compatible endpoint.
  CURFEW__REDIS__LISTEN: 0.0.0.0:7406
  CURFEW__REDIS__BEHIND_TLS_PROXY: "true"
  CURFEW__SENTINEL__LISTEN: 0.0.0.0:7407

x-node: &node
  image: localhost/curfew
  env_file: [cluster.env]
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  stop_grace_period: 15s # a node needs at most 10 s

services:
  node-1:
    <<: *node
    environment:
      <<: *settings
      CURFEW__NODE__ID: "1"
      CURFEW__REDIS__ADVERTISE: 127.0.0.1:7416
      CURFEW__SENTINEL__ADVERTISE: 127.0.0.1:7417
    ports: ["127.0.0.1:7410:7400", "127.0.0.1:7416:7406", "127.0.0.1:7417:7407"]
    volumes: ["node-1:/data"]
  node-2:
    <<: *node
    environment:
      <<: *settings
      CURFEW__NODE__ID: "2"
      CURFEW__REDIS__ADVERTISE: 127.0.0.1:7426
      CURFEW__SENTINEL__ADVERTISE: 127.0.0.1:7427
    ports: ["127.0.0.1:7420:7400", "127.0.0.1:7426:7406", "127.0.0.1:7427:7407"]
    volumes: ["node-2:/data"]
  node-3:
    <<: *node
    environment:
      <<: *settings
      CURFEW__NODE__ID: "3"
      CURFEW__REDIS__ADVERTISE: 127.0.0.1:7436
      CURFEW__SENTINEL__ADVERTISE: 127.0.0.1:7437
    ports: ["127.0.0.1:7430:7400", "127.0.0.1:7436:7406", "127.0.0.1:7437:7407"]
    volumes: ["node-3:/data"]

volumes:
  node-1:
  node-2:
  node-3:
