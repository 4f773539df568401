package ottla.adapter;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.jose4j.jwk.JsonWebKeySet;
import org.jose4j.jwk.RsaJsonWebKey;
import org.jose4j.jwk.RsaJwkGenerator;
import org.jose4j.jws.AlgorithmIdentifiers;
import org.jose4j.jws.JsonWebSignature;
import org.jose4j.jwt.JwtClaims;
import org.jose4j.lang.JoseException;

/** Issues OAuth tokens for members of a group. In Ottla, only such a token gives a client a `Group:` principal. */
final class GroupTokens {
    static final String PRINCIPAL_TYPE = "Group";
    private static final String CLAIM = "groups";
    private static final RsaJsonWebKey KEY = generateKey();

    private GroupTokens() {}

    private static RsaJsonWebKey generateKey() {
        try {
            return RsaJwkGenerator.generateJwk(2048);
        } catch (JoseException error) {
            throw new IllegalStateException(error);
        }
    }

    /** Makes a node accept the tokens and read their groups. */
    static void trust(Settings settings) throws IOException {
        Path keySet = Files.writeString(Files.createTempFile("jwks", ".json"), new JsonWebKeySet(KEY).toJson());
        settings.put("sasl.oauthbearer.jwks.endpoint.url", "file://" + keySet);
        settings.put("ottla.oauth.groups.claim", "/" + CLAIM);
    }

    /** The token's user has no ACLs of its own, so only those of the group decide. */
    static String forMemberOf(String group) {
        var claims = new JwtClaims();
        claims.setSubject("member");
        claims.setStringListClaim(CLAIM, group);
        claims.setIssuedAtToNow();
        claims.setExpirationTimeMinutesInTheFuture(60);
        var token = new JsonWebSignature();
        token.setPayload(claims.toJson());
        token.setAlgorithmHeaderValue(AlgorithmIdentifiers.RSA_USING_SHA256);
        token.setKey(KEY.getPrivateKey());
        try {
            return token.getCompactSerialization();
        } catch (JoseException error) {
            throw new IllegalStateException(error);
        }
    }
}
