package org.apache.kafka.server;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.channels.ServerSocketChannel;
import ottla.adapter.Ports;

/** Both harnesses choose their ports through this interface. It takes them from {@link Ports}, not from the kernel. */
public interface ServerSocketFactory {
    ServerSocketFactory INSTANCE = (listener, address, backlog, bufferSize) -> {
        int port = address.getPort() == 0 ? Ports.next() : address.getPort();
        return ServerSocketChannel.open().bind(new InetSocketAddress(address.getAddress(), port));
    };

    ServerSocketChannel openServerSocket(String listener, InetSocketAddress address, int backlog, int bufferSize)
        throws IOException;
}
