# Traefik asks a node about each request: see docs/use/proxies.md. This file is for `--providers.file.filename`, and
# the API key is in CURFEW_PROXY_KEY.
#
# If the node does not answer, Traefik waits up to 30 s, and responds with 500 without Retry-After. No setting changes
# only this error.

http:
  routers:
    application:
      rule: PathPrefix(`/`)
      middlewares: [with-key, session, without-key]
      service: application
    preflight:
      rule: Method(`OPTIONS`)
      priority: 1000
      middlewares: [without-session]
      service: application
  middlewares:
    without-session:
      headers:
        customRequestHeaders:
          X-Session-User: ""
          X-Session-Id: ""
    with-key:
      headers:
        customRequestHeaders:
          Curfew-Api-Key: '{{ env "CURFEW_PROXY_KEY" }}'
          Curfew-Cookie: session
          Curfew-Unavailable-Status: "503"
    session:
      forwardAuth:
        address: http://127.0.0.1:7400/v1/forward-auth
        authResponseHeaders: [X-Session-User, X-Session-Id]
    without-key:
      headers:
        customRequestHeaders:
          Curfew-Api-Key: ""
  services:
    application:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:8080
