package example.curfew.spring;

import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;
import reactor.core.publisher.Mono;

/** The decoder for reactive applications. Verification performs no I/O, so it runs on the calling thread. */
record ReactiveDecoder(TokenDecoder decoder) implements ReactiveJwtDecoder {
    @Override
    public Mono<Jwt> decode(String token) {
        return Mono.deferContextual(context -> {
            Jwt jwt = decoder.decode(token);
            context.<WatchedReactiveResponse>getOrEmpty(WatchedReactiveResponse.class)
                    .ifPresent(response -> response.attach(CurfewJwts.session(jwt)));
            return Mono.just(jwt);
        });
    }
}
