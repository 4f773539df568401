package ottla.adapter;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.io.IOException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.CreateAclsResponseData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsResponseData;
import org.apache.kafka.common.message.DescribeAclsResponseData;
import org.apache.kafka.common.message.DescribeDelegationTokenRequestData;
import org.apache.kafka.common.message.DescribeDelegationTokenResponseData;
import org.apache.kafka.common.message.DescribeUserScramCredentialsRequestData;
import org.apache.kafka.common.message.DescribeUserScramCredentialsResponseData;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.CreateAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsResponse;
import org.apache.kafka.common.requests.DescribeAclsRequest;
import org.apache.kafka.common.requests.DescribeAclsResponse;
import org.apache.kafka.common.requests.DescribeDelegationTokenResponse;
import org.apache.kafka.common.security.scram.ScramCredential;
import org.apache.kafka.common.security.token.delegation.DelegationToken;
import org.apache.kafka.common.security.token.delegation.TokenInformation;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;
import org.apache.kafka.server.authorizer.AclDeleteResult.AclBindingDeleteResult;
import org.apache.kafka.server.authorizer.Authorizer;
import scala.Option;

/** The views of a node's ACLs, SCRAM users and delegation tokens, answered with the admin requests for them. */
public record SecurityViews(Node node) {
    private static final String AUTHORIZER = "authorizer.class.name";

    public Option<?> authorizer() {
        if (!hasAuthorizer()) return Option.empty();
        Authorizer authorizer = View.of(Authorizer.class, (method, call) -> switch (method) {
            case "acls" -> describeAcls(call.getArgument(0));
            case "createAcls" -> createAcls(call.getArgument(1));
            case "deleteAcls" -> deleteAcls(call.getArgument(1));
            default -> null;
        });
        return Option.apply(Plugin.wrapInstance(authorizer, null, AUTHORIZER));
    }

    /** A snapshot of which users exist. No request returns their keys. */
    public CredentialProvider credentials() throws IOException, InterruptedException {
        // Some tests take the provider once and then poll it, so a recent change must have arrived.
        Thread.sleep(300);
        var provider = new CredentialProvider(List.of("SCRAM-SHA-256", "SCRAM-SHA-512"), null);
        var request = new DescribeUserScramCredentialsRequestData().setUsers(null);
        for (var user : node.send(request, DescribeUserScramCredentialsResponseData.class).results()) {
            for (var credential : user.credentialInfos()) {
                String mechanism = ScramMechanism.fromType(credential.mechanism()).mechanismName();
                provider.credentialCache.cache(mechanism, ScramCredential.class).put(
                    user.user(), new ScramCredential(new byte[0], new byte[0], new byte[0], credential.iterations()));
            }
        }
        return provider;
    }

    public DelegationTokenCache tokenCache() {
        // Without an authorizer, the adapter is no super user and sees only its own tokens.
        return View.of(DelegationTokenCache.class,
            (method, call) -> method.equals("tokens") && hasAuthorizer() ? tokens() : null);
    }

    private boolean hasAuthorizer() {
        return !node.config().getString(AUTHORIZER).isEmpty();
    }

    private List<AclBinding> describeAcls(AclBindingFilter filter) throws IOException {
        var request = new DescribeAclsRequest.Builder(filter).build().data();
        return DescribeAclsResponse.aclBindings(node.send(request, DescribeAclsResponseData.class).resources());
    }

    private List<CompletableFuture<AclCreateResult>> createAcls(List<AclBinding> acls) throws IOException {
        var request = new CreateAclsRequestData()
            .setCreations(acls.stream().map(CreateAclsRequest::aclCreation).toList());
        return node.send(request, CreateAclsResponseData.class).results().stream()
            .map(result -> completedFuture(new AclCreateResult(Errors.forCode(result.errorCode()).exception())))
            .toList();
    }

    private List<CompletableFuture<AclDeleteResult>> deleteAcls(List<AclBindingFilter> filters) throws IOException {
        var request = new DeleteAclsRequestData()
            .setFilters(filters.stream().map(DeleteAclsRequest::deleteAclsFilter).toList());
        return node.send(request, DeleteAclsResponseData.class).filterResults().stream()
            .map(result -> result.matchingAcls().stream()
                .map(acl -> new AclBindingDeleteResult(DeleteAclsResponse.aclBinding(acl))).toList())
            .map(deleted -> completedFuture(new AclDeleteResult(deleted)))
            .toList();
    }

    private List<TokenInformation> tokens() throws IOException {
        var request = new DescribeDelegationTokenRequestData().setOwners(null);
        var response = node.send(request, DescribeDelegationTokenResponseData.class);
        return new DescribeDelegationTokenResponse(response).tokens().stream().map(DelegationToken::tokenInfo).toList();
    }
}
