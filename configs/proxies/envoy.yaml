# Envoy authenticates each request with a node; see docs/use/proxies.md. Put the API key below, and make this file
# readable only by Envoy's user.

static_resources:
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: 8000 } }
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: web
                local_reply_config:
                  mappers:
                    - filter: { status_code_filter: { comparison: { value: { default_value: 503, runtime_key: unavailable } } } }
                      headers_to_add: [{ header: { key: retry-after, value: "1" }, append_action: ADD_IF_ABSENT }]
                route_config:
                  virtual_hosts:
                    - name: application
                      domains: ["*"]
                      request_headers_to_remove: [curfew-api-key]
                      routes:
                        # These requests need no session.
                        - match: { prefix: "/", headers: [{ name: ":method", string_match: { exact: OPTIONS } }] }
                          route: { cluster: application }
                          typed_per_filter_config: &public
                            envoy.filters.http.ext_authz:
                              "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthzPerRoute
                              disabled: true
                        - match: { path: "/login" }
                          route: { cluster: application }
                          typed_per_filter_config: *public
                        - match: { prefix: "/" }
                          route: { cluster: application }
                http_filters:
                  # Applications may read other punctuation in a header's name as a hyphen, as in X_Session_User.
                  - name: envoy.filters.http.lua
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
                      default_source_code:
                        inline_string: |
                          function envoy_on_request(request)
                            local forged = {}
                            for name in pairs(request:headers()) do
                              if name:find("^x%Wsession%W") then table.insert(forged, name) end
                            end
                            for _, name in ipairs(forged) do request:headers():remove(name) end
                          end
                  - name: envoy.filters.http.ext_authz
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
                      transport_api_version: V3
                      status_on_error: { code: ServiceUnavailable }
                      allowed_headers: { patterns: [{ exact: cookie }] }
                      http_service:
                        path_prefix: /v1/forward-auth
                        server_uri: { uri: http://127.0.0.1:7400, cluster: curfew, timeout: 1s }
                        authorization_request:
                          headers_to_add:
                            - { key: curfew-api-key, value: cfk_... }
                            - { key: curfew-cookie, value: __Host-session }
                            - { key: x-forwarded-host, value: "%REQ(:authority)%" }
                            - { key: curfew-unavailable-status, value: "503" }
                        authorization_response:
                          allowed_upstream_headers: { patterns: [{ prefix: x-session- }] }
                          allowed_client_headers: { patterns: [{ exact: retry-after }, { exact: www-authenticate }] }
                  - name: envoy.filters.http.router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
    - name: application
      connect_timeout: 1s
      load_assignment:
        cluster_name: application
        endpoints: [{ lb_endpoints: [{ endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 8080 } } } }] }]
    - name: curfew
      connect_timeout: 1s
      load_assignment:
        cluster_name: curfew
        endpoints: [{ lb_endpoints: [{ endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 7400 } } } }] }]
