"""Checks that the responses in the API reference are what nodes return. With CURFEW_RECORD set, saves them instead."""

import json
import os
import secrets
import shutil
import subprocess
import sys
from base64 import urlsafe_b64decode, urlsafe_b64encode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.request import ProxyHandler, Request, build_opener

from api_recorder import ROOT_KEY, Recorder, differences, stop
from commands import REPOSITORY, run
from host import Host, configure_network

RESPONSES = REPOSITORY / "node/http/src/routes/openapi/responses.json"
API, ADMIN = "http://127.0.0.1:7400", "http://127.0.0.1:7401"
SESSION_ID = "ses_HsTA2AI3JSeru_YkMBu4qw"
PROVIDER, RECEIVER = "http://127.0.0.1:9000", "http://127.0.0.1:9001"


class Provider(BaseHTTPRequestHandler):
    """An identity provider that borrows the node's keys."""

    def do_GET(self) -> None:
        metadata = {
            "issuer": PROVIDER,
            "jwks_uri": f"{API}/.well-known/jwks.json",
            "backchannel_logout_supported": True,
        }
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(metadata).encode())


def test_example_responses(host: Host) -> None:
    recorder = Recorder(host.directory, host.cleanup)
    node = recorder.start_node("curfew", outbound__allow_networks='["127.0.0.0/8"]')
    recorder.document = recorder.send("GET", f"{API}/openapi.json")
    recorder.keep("GET /openapi.json", {"openapi": recorder.document["openapi"], "info": {"title": "Curfew"}})
    for step in (record_sessions, record_reads, record_applications, record_integrations, record_secrets):
        step(recorder)
    stop(node)
    recorder.cluster_secret = f"{secrets.token_hex(32)}\n{recorder.cluster_secret}"
    node = recorder.start_node("curfew")
    recorder.record("POST /admin/v1/secrets/replace")
    stop(node)
    record_cluster(recorder)

    if os.environ.get("CURFEW_RECORD"):
        lines = (
            f"  {json.dumps(name)}: {json.dumps(response)}" for name, response in sorted(recorder.responses.items())
        )
        RESPONSES.write_text("{\n" + ",\n".join(lines) + "\n}\n")
    # Whether a response has an optional field, such as a member's health, can depend on timing.
    schemas = recorder.document["components"]["schemas"].values()
    optional = {name for schema in schemas for name in schema.get("properties", {}).keys() - schema.get("required", [])}
    stale = differences(json.loads(RESPONSES.read_text()), recorder.responses, "", optional)
    assert not stale, "run scripts/test deployments --record, and then scripts/generate-docs"


def test_sdk_examples(host: Host) -> None:
    recorder = Recorder(host.directory, host.cleanup)
    recorder.start_node("curfew")
    recorder.document = recorder.send("GET", f"{API}/openapi.json")
    package, sdk = host.directory / "node_modules/curfew", REPOSITORY / "clients/node"
    run(sdk / "node_modules/.bin/tsc", "-p", sdk / "tsconfig.build.json", "--noCheck", "--outDir", package / "dist")
    shutil.copy(sdk / "package.json", package)
    commands = {"Node.js": ["node", "--input-type=module"], "Python": [sys.executable]}
    environment = {"PATH": os.environ["PATH"], "CURFEW_URL": API, "CURFEW_API_KEY": ROOT_KEY}
    paths = recorder.document["paths"]
    operations = [recorder.samples(f"{method} {path}") for path in paths for method in paths[path]]
    samples = [(label, source) for samples in operations for label, source in samples.items() if label != "curl"]
    assert {label for label, _ in samples} == commands.keys()
    for label, source in samples:
        log_in(recorder)
        for placeholder, value in recorder.values.items():
            source = source.replace(placeholder, value)
        run(*commands[label], stdin=source, env=environment, cwd=host.directory)


def log_in(recorder: Recorder) -> None:
    rotating = recorder.send("POST", f"{API}/v1/sessions", {"user_id": "ada", "rotation": True})
    login = recorder.record("POST /v1/sessions")
    recorder.values |= {
        SESSION_ID: login["session"]["session_id"],
        "REFRESH_TOKEN": backdate(rotating["refresh_token"]),
    }
    recorder.values |= {"cft_...": login["session_token"], "$SESSION_TOKEN": login["session_token"]}
    recorder.values["eyJ..."] = login["session_jwt"]
    recorder.keep("POST /v1/sessions", login)


def backdate(refresh_token: str) -> str:
    """Zeroes the token's timestamp, which is its last 8 bytes, so that it is old enough to rotate."""
    token = urlsafe_b64decode(refresh_token.removeprefix("cft_") + "==")
    return "cft_" + urlsafe_b64encode(token[:-8] + bytes(8)).decode().rstrip("=")


def record_sessions(recorder: Recorder) -> None:
    log_in(recorder)
    recorder.record(
        "POST /v1/sessions/authenticate",
        "POST /v1/sessions/refresh",
        "GET /v1/sessions/{session_id}",
        "GET /admin/v1/sessions/{session_id}",
        "GET /v1/users/{user_id}/sessions",
        "GET /v1/users/sessions",
        "GET /v1/devices",
        "POST /oauth2/introspect",
        "PATCH /v1/sessions/{session_id}",
        "DELETE /v1/sessions/{session_id}",
        "GET /v1/sessions/{session_id}/explain",
        "POST /v1/sessions/explain",
        "POST /v1/batch",
        "POST /v1/sessions/data/read",
    )
    recorder.send("POST", f"{API}/v1/sessions", {"user_id": "grace", "tags": ["org:acme"]})
    recorder.record("GET /v1/sessions", "POST /v1/sessions/change")
    recorder.send("POST", f"{API}/v1/sessions/revoke", {"tag": "org:acme"})
    log_in(recorder)
    recorder.record("POST /v1/devices/end")
    # A node that has just started delays confirmations, which would make the example's timings misleading.
    recorder.record("POST /v1/sessions/revoke")
    log_in(recorder)
    recorder.values["7f3ac210.4712"] = recorder.record("POST /v1/sessions/revoke")["receipt"]
    recorder.record("POST /oauth2/revoke", "GET /admin/v1/receipts/{position}")

    request = Request(f"{API}/v1/revocations/stream", headers={"Authorization": f"Bearer {ROOT_KEY}"})
    with build_opener(ProxyHandler({})).open(request) as stream:
        hello = json.loads(next(line for line in stream if line.startswith(b"data:")).removeprefix(b"data:"))
        recorder.values |= {"SUBSCRIBER_ID": hello["subscriber"], '"index":4712': f'"index":{hello["index"]}'}
        recorder.record("POST /v1/revocations/ack")

    origin = f"-H 'Origin: {ADMIN}' --cookie cookies --cookie-jar cookies"
    recorder.record("POST /console/session", options=f"{origin} --dump-header signed-in")
    recorder.record("GET /console/session", options=origin)
    sign_out = f'curl -X DELETE {ADMIN}/console/session -H "$(grep -i ^curfew-console-secret signed-in | tr -d \\\\r)"'
    recorder.keep("DELETE /console/session", recorder.curl(sign_out, origin))


def record_reads(recorder: Recorder) -> None:
    for path in ["/", "/livez", "/readyz", "/verdict", "/v1/findings", "/v1/revocations", "/v1/revocations/export"]:
        recorder.record(f"GET {path}")
    for name in ["jwks.json", "oauth-authorization-server", "openid-configuration"]:
        recorder.record(f"GET /.well-known/{name}")
    for name in ["activity", "actors", "audit", "cluster", "keys", "policy", "policy/settings", "sessions"]:
        recorder.record(f"GET /admin/v1/{name}")
    recorder.record("POST /admin/v1/search", "PATCH /admin/v1/policy", "POST /admin/v1/apply")


def record_applications(recorder: Recorder) -> None:
    application, key = "/admin/v1/applications/{application}", "/admin/v1/api-keys/{key_id}"
    recorder.record("POST /admin/v1/applications", "GET /admin/v1/applications", f"GET {application}")
    recorder.record(f"PUT {key}")
    recorder.values["KEY_ID"] = recorder.record("POST /admin/v1/api-keys")["api_key"]["id"]
    recorder.record("GET /admin/v1/api-keys", f"GET {key}", f"POST {key}/rotate", f"POST {key}/resume")
    recorder.record("POST /admin/v1/sessions/import")
    recorder.record(f"PUT {application}", f"POST {application}/fields", f"GET {application}/fields")
    recorder.record(f"GET {application}/imported", "GET /admin/v1/apply", f"DELETE {key}")


def record_integrations(recorder: Recorder) -> None:
    provider = recorder.cleanup.enter_context(ThreadingHTTPServer(("127.0.0.1", 9000), Provider))
    Thread(target=provider.serve_forever, daemon=True).start()
    recorder.cleanup.callback(provider.shutdown)
    recorder.values |= {"https://id.example.com": PROVIDER, "https://crm.example.com": RECEIVER}
    recorder.record("POST /admin/v1/providers", "GET /admin/v1/providers", "DELETE /admin/v1/providers/{provider}")

    # Nothing listens at the receiver's address, so its messages stay queued.
    webhook = "/admin/v1/webhooks/{webhook}"
    recorder.record("POST /admin/v1/webhooks", "GET /admin/v1/webhooks", f"GET {webhook}", f"POST {webhook}/headers")
    recorder.record(f"POST {webhook}/rotate", f"POST {webhook}/test", f"POST {webhook}/resume")
    recorder.send("POST", f"{API}/v1/sessions", {"user_id": "ada"})
    recorder.send("POST", f"{API}/v1/sessions/revoke", {"user_id": "ada"})
    recorder.values["MESSAGE_ID"] = recorder.record(f"GET {webhook}/next")["messages"][0]["id"]
    recorder.record(f"POST {webhook}/skip", f"DELETE {webhook}", f"PUT {webhook}")

    key = recorder.send("GET", f"{ADMIN}/admin/v1/api-keys/forum")["api_key"]["id"]
    recorder.send("DELETE", f"{ADMIN}/admin/v1/api-keys/{key}")
    recorder.send("POST", f"{API}/v1/sessions/revoke", {"application": "forum"})
    recorder.record("DELETE /admin/v1/applications/{application}")


def record_secrets(recorder: Recorder) -> None:
    recorder.values["KID"] = recorder.send("GET", f"{API}/.well-known/jwks.json")["keys"][0]["kid"]
    recorder.record("POST /admin/v1/keys/rotate", "POST /admin/v1/keys/{kid}/withdraw", "POST /admin/v1/secrets/rewrap")
    recorder.values["7f3ac210.4712"] = recorder.send("GET", f"{ADMIN}/admin/v1/policy")["position"]
    recorder.record("POST /admin/v1/backup/stored", "POST /admin/v1/cluster/snapshots")


def record_cluster(recorder: Recorder) -> None:
    """Uses three nodes with TLS, and a fourth one that waits to be added."""
    # These addresses disappear with the host's bridge, so they can't conflict with a later test's containers.
    configure_network("\n".join(f"address add 10.0.0.{number}/32 dev hub" for number in range(2, 6)))
    peers = ", ".join(f'{{ id = {n}, peer = "10.0.0.{n}:7402", api = "10.0.0.{n}:7400" }}' for n in (1, 2, 3))

    def start(number: int, name: str = "", **settings: str) -> subprocess.Popen[bytes]:
        address = f"10.0.0.{number}"
        listeners = {
            f"{name}__listen": f"{address}:{port}" for name, port in (("api", 7400), ("admin", 7401), ("peer", 7402))
        }
        return recorder.start_node(
            name or address, "--tls", "--advertise", address, node__id=str(number), **listeners, **settings
        )

    founder = {"cluster__peers": f"[{peers}]", "cluster__issuer": "https://sessions.example.com"}
    nodes = [start(number, **founder) for number in (1, 2, 3)]
    start(4, cluster__join='["10.0.0.1"]')
    recorder.values[ADMIN] = "https://10.0.0.1:7401"
    cluster, member = "/admin/v1/cluster", "/admin/v1/cluster/members/{id}"
    recorder.values["INVITATION_ID"] = recorder.record(f"POST {cluster}/invitations")["invitation"]["id"]
    recorder.record(f"GET {cluster}/invitations", f"DELETE {cluster}/invitations/{{invitation_id}}")
    recorder.record("GET /admin/v1/ca", *(f"POST /admin/v1/ca/{step}" for step in ("add", "activate", "retire")))
    recorder.record(f"POST {cluster}/leader/transfer", f"POST {cluster}/members")
    recorder.record(f"POST {member}/demote", f"POST {member}/promote", f"POST {member}/replace")
    stop(nodes[2])
    start(3, "empty", **founder)
    recorder.values["members/3"] = f"members/{recorder.record(f'POST {member}/admit')['member']['node_id']}"
    recorder.record(f"DELETE {member}", "POST /admin/v1/ca/reset")
    # This response is the same as the cluster's status, but a node usually forms its cluster before a request can.
    recorder.responses[f"POST {cluster}/init"] = recorder.responses[f"GET {cluster}"]
