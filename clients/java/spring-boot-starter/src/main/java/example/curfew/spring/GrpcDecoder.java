package example.curfew.spring;

import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtDecoder;

/** The decoder for gRPC calls in applications without servlets. */
record GrpcDecoder(TokenDecoder decoder) implements JwtDecoder {
    @Override
    public Jwt decode(String token) {
        return decoder.decode(token);
    }
}
