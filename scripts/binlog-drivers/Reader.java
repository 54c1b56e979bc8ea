import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Properties;

/**
 * Prints the change events of an embedded Debezium, one JSON object on each line. It sets only the required
 * options, and runs until it is terminated.
 *
 * <p>Usage: Reader PORT USER PASSWORD STATE_DIRECTORY
 */
public class Reader {
    public static void main(String[] args) throws Exception {
        var options = new Properties();
        options.setProperty("name", "reader");
        options.setProperty("topic.prefix", "reader");
        options.setProperty("connector.class", "io.debezium.connector.mysql.MySqlConnector");
        options.setProperty("database.hostname", "127.0.0.1");
        options.setProperty("database.port", args[0]);
        options.setProperty("database.user", args[1]);
        options.setProperty("database.password", args[2]);
        options.setProperty("database.server.id", "9102");
        options.setProperty("offset.storage.file.filename", args[3] + "/offsets");
        options.setProperty("schema.history.internal", "io.debezium.storage.file.history.FileSchemaHistory");
        options.setProperty("schema.history.internal.file.filename", args[3] + "/history");
        var out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        var engine = DebeziumEngine.create(Json.class)
            .using(options)
            .using((success, message, error) -> {
                if (!success) {
                    System.err.println(message);
                    Runtime.getRuntime().halt(1);
                }
            })
            .notifying(event -> {
                if (event.value() != null) {
                    out.println(event.value());
                }
            })
            .build();
        // Closing the engine saves its position, so that the next run continues from there.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            try {
                engine.close();
            } catch (Exception error) {
                error.printStackTrace();
            }
        }));
        engine.run();
    }
}
