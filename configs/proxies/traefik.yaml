# Traefik authenticates each request with a node; see docs/use/proxies.md. Load this file with
# `--providers.file.filename`, and put the API key in CURFEW_PROXY_KEY.
#
# If the node doesn't respond, Traefik waits up to 30 seconds and returns 500 without Retry-After. No setting can change
# only this error response.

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
