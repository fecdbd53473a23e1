package example.curfew.internal.network;

import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.util.ArrayList;
import java.util.List;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;

/** Builds the TLS context for connections to nodes. */
final class Trust {
    private Trust() {}

    /** Returns a context that trusts the JVM's CAs and the additional ones. */
    static SSLContext context(List<Certificate> additional) {
        try {
            if (additional.isEmpty()) {
                return SSLContext.getDefault();
            }
            var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
            factory.init((KeyStore) null);
            var authorities = new ArrayList<>(additional);
            for (TrustManager manager : factory.getTrustManagers()) {
                if (manager instanceof X509TrustManager defaults) {
                    authorities.addAll(List.of(defaults.getAcceptedIssuers()));
                }
            }
            KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
            store.load(null, null);
            for (Certificate authority : authorities) {
                store.setCertificateEntry("ca-" + store.size(), authority);
            }
            factory.init(store);
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(null, factory.getTrustManagers(), null);
            return context;
        } catch (GeneralSecurityException | IOException error) {
            throw new IllegalStateException("cannot set up TLS for the Curfew verifier", error);
        }
    }
}
