// Logs in and out with a generated client. clients/suite/generated_clients.py checks the output.
import { Configuration, ProblemFromJSON, ResponseError, SessionsApi } from "./index";

async function main(): Promise<void> {
  const { CURFEW_URL: basePath, CURFEW_API_KEY: accessToken } = process.env;
  const sessions = new SessionsApi(new Configuration({ basePath, accessToken }));

  const { sessionToken } = await sessions.postSessions({ startRequest: { userId: "ada", claims: { role: "admin" } } });

  const { session } = await sessions.postSessionsAuthenticate({ authenticateRequest: { sessionToken } });
  console.log(session.userId, session.status, session.claims.role);

  const { revoked } = await sessions.postSessionsRevoke({ revokeRequest: { sessionToken } });
  console.log(`revoked ${revoked}`);

  try {
    await sessions.postSessionsAuthenticate({ authenticateRequest: { sessionToken } });
  } catch (error) {
    if (!(error instanceof ResponseError)) throw error;
    console.log(`${error.response.status} ${ProblemFromJSON(await error.response.json()).code}`);
  }
}

void main();
