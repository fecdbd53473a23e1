"""A mock of an OpenID provider that also refreshes tokens."""

from collections.abc import Mapping
from urllib.parse import parse_qsl, urlencode, urlsplit

import spring
from tried import relay
from tried.site import Site


class Provider(spring.Provider):
    def __init__(self, site: Site) -> None:
        self._site, self.refreshes = site, 0
        self._nonces: dict[str, dict[str, str]] = {}
        super().__init__(site.folder, next(site.ports), site.cleanup)

    def _answer(self, path: str, form: Mapping[str, str]) -> object:
        if path != "/token":
            document = super()._answer(path, form)
            assert isinstance(document, dict)
            # Auth.js wants this address, but does not call it.
            return {**document, "userinfo_endpoint": f"{self.issuer}/unused"}
        if "refresh_token" in form:
            self.refreshes += 1
            relay.pause(self._site, "provider")
        user = form.get("refresh_token") or form["code"]
        claims = {"sub": user, "name": user, "email": f"{user}@shop.example", "email_verified": True}
        claims |= self._nonces.pop(user, {})
        tokens = {"access_token": "unused", "refresh_token": user, "id_token": self._sign("JWT", claims)}
        return {**tokens, "token_type": "Bearer", "expires_in": 300}

    def way_back(self, url: str, user: str) -> str:
        """Returns the path of the application to which the browser goes after its login at `url`."""
        query = dict(parse_qsl(urlsplit(url).query))
        self._nonces[user] = {"nonce": query["nonce"]} if "nonce" in query else {}
        return f"{urlsplit(query['redirect_uri']).path}?{urlencode({'code': user, 'state': query['state']})}"
