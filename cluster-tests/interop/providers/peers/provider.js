// oidc-provider with one client. Its forms for development accept any user.
import Provider from "oidc-provider";

const { ISSUER, CLIENT_ID, CLIENT_SECRET, REDIRECT_URI, LOGOUT_URI, PORT } = process.env;

const provider = new Provider(ISSUER, {
  clients: [
    {
      client_id: CLIENT_ID,
      client_secret: CLIENT_SECRET,
      redirect_uris: [REDIRECT_URI],
      backchannel_logout_uri: LOGOUT_URI,
      backchannel_logout_session_required: true,
    },
  ],
  features: { backchannelLogout: { enabled: true } },
  // mozilla-django-oidc finds its users by their email address.
  claims: { openid: ["sub"], email: ["email"] },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, email: `${sub}@example.com` }) }),
  // The default dispatcher refuses loopback addresses. Allow only the node of the test.
  fetch: (url, options) => fetch(url, String(url) === LOGOUT_URI ? { ...options, dispatcher: undefined } : options),
});
provider.on("backchannel.error", (_, error) => console.error(error));
provider.on("server_error", (_, error) => console.error(error));
provider.listen(PORT, "127.0.0.1");
