package example.curfew.spring;

import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtDecoder;

/** The decoder for servlet applications. */
record ServletDecoder(TokenDecoder decoder) implements JwtDecoder {
    @Override
    public Jwt decode(String token) {
        Jwt jwt = decoder.decode(token);
        ServletResponseFilter.attach(CurfewJwts.session(jwt));
        return jwt;
    }
}
