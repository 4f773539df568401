package ottla.launcher;

import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyPairGeneratorSpi;
import java.security.Provider;
import java.security.SecureRandom;
import java.security.Security;
import java.util.ArrayList;
import java.util.List;

/**
 * Reuses the RSA keys of earlier tests, because the TLS tests would spend most of their time generating new ones.
 * No test gets the same key twice.
 */
public final class KeyPool extends KeyPairGeneratorSpi {
    private static final int KEY_BITS = 2048;
    private static final List<KeyPair> KEYS = new ArrayList<>();
    private static int next;

    private int bits = KEY_BITS;

    static void install() {
        Provider provider = new Provider("KeyPool", "1", "reuses RSA keys") {
            private static final long serialVersionUID = 1;
        };
        provider.put("KeyPairGenerator.RSA", KeyPool.class.getName());
        Security.insertProviderAt(provider, 1);
    }

    static void rewind() {
        synchronized (KEYS) {
            next = 0;
        }
    }

    @Override
    public void initialize(int keySize, SecureRandom random) {
        bits = keySize;
    }

    @Override
    public KeyPair generateKeyPair() {
        if (bits != KEY_BITS) return generate();
        synchronized (KEYS) {
            if (next == KEYS.size()) KEYS.add(generate());
            return KEYS.get(next++);
        }
    }

    private KeyPair generate() {
        try {
            KeyPairGenerator generator = KeyPairGenerator.getInstance("RSA", "SunRsaSign");
            generator.initialize(bits);
            return generator.generateKeyPair();
        } catch (GeneralSecurityException error) {
            throw new IllegalStateException(error);
        }
    }
}
