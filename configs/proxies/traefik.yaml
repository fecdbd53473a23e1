# Traefik authenticates each request with a node; see docs/use/proxies.md. Load this file with
# `--providers.file.filename`, and put the API key in CURFEW_PROXY_KEY.
#
# If the node doesn't respond, Traefik waits up to 30 seconds and returns 500 without Retry-After. No setting can change
# only this error response. Traefik also keeps only two idle connections to the node, so it reconnects often under load.

http:
  routers:
    application:
      rule: PathPrefix(`/`)
      middlewares: [without-session, with-key, session, without-key]
      service: application
    # These requests need no session.
    public:
      rule: Method(`OPTIONS`) || Path(`/login`)
      priority: 1000
      middlewares: [without-session]
      service: application
  middlewares:
    without-session:
      headers:
        customRequestHeaders:
          # Applications may read other punctuation in a header's name as a hyphen, as in X_Session_User.
          # {{ $marks := splitList "" "-_.!#$%&'*+^`|~" }}{{ range $first := $marks }}{{ range $second := $marks }}
          "X{{ $first }}Session{{ $second }}User": ""
          "X{{ $first }}Session{{ $second }}Id": ""
          # {{ end }}{{ end }}
    with-key:
      headers:
        customRequestHeaders:
          Curfew-Api-Key: '{{ env "CURFEW_PROXY_KEY" }}'
          Curfew-Cookie: __Host-session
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
