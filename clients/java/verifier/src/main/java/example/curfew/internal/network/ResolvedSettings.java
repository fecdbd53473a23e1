package example.curfew.internal.network;

import java.net.URI;
import java.security.cert.Certificate;
import java.time.Duration;
import java.util.List;

/** A validated, immutable copy of the settings. An empty issuer list means that a node reports the issuer. */
public record ResolvedSettings(List<URI> nodes, Credential<String> apiKey, List<String> issuers, String audience,
        Duration leeway, Credential<List<Certificate>> authorities, long acceptSeconds) {
    /** Omits the API key. */
    @Override
    public String toString() {
        return "ResolvedSettings" + nodes;
    }
}
