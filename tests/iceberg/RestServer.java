// Apache Iceberg's own REST catalog on loopback: RestServer DATABASE WAREHOUSE. Prints its port.

import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.server.Server;

public final class RestServer {
    public static void main(String[] arguments) throws Exception {
        var catalog = new JdbcCatalog();
        catalog.setConf(new Configuration());
        catalog.initialize("test", Map.of("uri", "jdbc:sqlite:" + arguments[0], "warehouse", arguments[1], "clients", "1", "jdbc.schema-version", "V1"));
        var handler = new ServletContextHandler();
        handler.addServlet(new RESTCatalogServlet(new RESTCatalogAdapter(catalog)), "/*");
        var server = new Server(new InetSocketAddress("127.0.0.1", 0));
        server.setHandler(handler);
        server.start();
        System.out.println(server.getURI().getPort());
        server.join();
    }
}
