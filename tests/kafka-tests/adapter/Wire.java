package ottla.adapter;

import java.io.DataInputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;
import org.apache.kafka.common.security.auth.KafkaPrincipal;

/** Sends single requests to one node on loopback. An admin client would choose the node itself. */
final class Wire {
    /** The password of every user that the adapter adds. */
    static final String PASSWORD = "for-tests-only";
    private static final short API_VERSIONS_VERSION = 4;

    private Wire() {}

    static Socket connect(int port) throws IOException {
        var socket = new Socket(InetAddress.getLoopbackAddress(), port);
        socket.setTcpNoDelay(true);
        socket.setSoTimeout(30_000);
        return socket;
    }

    /** Connects and logs in: a user with PLAIN, and a member of a group with OAUTHBEARER. */
    static Socket connectAs(int port, KafkaPrincipal principal) throws IOException {
        boolean isGroup = principal.getPrincipalType().equals(GroupTokens.PRINCIPAL_TYPE);
        String credentials = isGroup
            ? "n,,\1auth=Bearer " + GroupTokens.forMemberOf(principal.getName()) + "\1\1"
            : "\0" + principal.getName() + "\0" + PASSWORD;
        Socket socket = connect(port);
        send(socket, new SaslHandshakeRequestData().setMechanism(isGroup ? "OAUTHBEARER" : "PLAIN"));
        send(socket, new SaslAuthenticateRequestData().setAuthBytes(credentials.getBytes(StandardCharsets.UTF_8)));
        return socket;
    }

    static ApiMessage send(Socket socket, ApiMessage request) throws IOException {
        ApiKeys api = ApiKeys.forId(request.apiKey());
        short version = api == ApiKeys.API_VERSIONS ? API_VERSIONS_VERSION : api.latestVersion(false);
        var header = new RequestHeader(api, version, "probe", 1);
        ByteBuffer body = RequestUtils.serialize(header.data(), header.headerVersion(), request, version);
        ByteBuffer frame = ByteBuffer.allocate(Integer.BYTES + body.remaining()).putInt(body.remaining()).put(body);
        socket.getOutputStream().write(frame.array());
        var input = new DataInputStream(socket.getInputStream());
        return AbstractResponse.parseResponse(ByteBuffer.wrap(input.readNBytes(input.readInt())), header).data();
    }
}
