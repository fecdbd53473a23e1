"""Logs in and out with a generated client. clients/suite/generated_clients.py checks the output."""

import os

import openapi_client as api

configuration = api.Configuration(host=os.environ["CURFEW_URL"], access_token=os.environ["CURFEW_API_KEY"])
sessions = api.SessionsApi(api.ApiClient(configuration))

start = api.StartRequest(user_id="ada", claims={"role": "admin"})
token = sessions.post_sessions(start_request=start).session_token

credential = api.AuthenticateRequest(session_token=token)
session = sessions.post_sessions_authenticate(authenticate_request=credential).session
print(session.user_id, session.status, session.claims["role"])

revoke = api.RevokeRequest(session_token=token)
print("revoked", sessions.post_sessions_revoke(revoke_request=revoke).revoked)

try:
    sessions.post_sessions_authenticate(authenticate_request=credential)
except api.ApiException as error:
    assert isinstance(error.data, api.Problem)
    print(error.status, error.data.code)
