package ottla.adapter;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.function.Supplier;
import org.apache.kafka.common.security.auth.KafkaPrincipal;

/** Forwards each plaintext connection to a SASL listener, after it has logged in on the client's behalf. */
record Relay(ServerSocket server, int brokerPort, Supplier<KafkaPrincipal> principal) {
    private interface SocketTask {
        void run() throws IOException;
    }

    static Relay start(int port, int brokerPort, Supplier<KafkaPrincipal> principal) throws IOException {
        var relay = new Relay(new ServerSocket(port, 50, InetAddress.getLoopbackAddress()), brokerPort, principal);
        inBackground(relay::accept);
        return relay;
    }

    void close() throws IOException {
        server.close();
    }

    private void accept() throws IOException {
        while (!server.isClosed()) {
            Socket client = server.accept();
            inBackground(() -> forward(client));
        }
    }

    private void forward(Socket client) throws IOException {
        try (client; Socket broker = Wire.connectAs(brokerPort, principal.get())) {
            client.setTcpNoDelay(true);
            broker.setSoTimeout(0);
            inBackground(() -> {
                try (broker) {
                    client.getInputStream().transferTo(broker.getOutputStream());
                }
            });
            broker.getInputStream().transferTo(client.getOutputStream());
        }
    }

    private static void inBackground(SocketTask task) {
        new Thread(() -> {
            try {
                task.run();
            } catch (IOException closed) {
                // One side has closed its socket, which is how every task ends.
            }
        }, "relay").start();
    }
}
