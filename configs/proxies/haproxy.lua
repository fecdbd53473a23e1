-- The action that haproxy.cfg loads. The API key is in CURFEW_PROXY_KEY.

local key = os.getenv("CURFEW_PROXY_KEY")

core.register_action("curfew", { "http-req" }, function(txn)
    local headers = { ["curfew-api-key"] = { key }, ["curfew-cookie"] = { "__Host-session" } }
    local sent = txn.http:req_get_headers()
    for _, name in ipairs({ "authorization", "cookie" }) do
        for at, value in pairs(sent[name] or {}) do
            headers[name] = headers[name] or {}
            headers[name][at + 1] = value
        end
    end
    headers["x-forwarded-host"] = sent.host and { sent.host[0] }
    local url = "http://127.0.0.1:7400/v1/forward-auth"
    local answer = core.httpclient():get({ url = url, dst = "abns@curfew", headers = headers, timeout = 3000 })
    local status = answer and answer.status or 0
    txn:set_var("txn.session", status)
    if status == 200 then
        txn.http:req_set_header("X-Session-User", answer.headers["x-session-user"][0])
        txn.http:req_set_header("X-Session-Id", answer.headers["x-session-id"][0])
    end
end)
