import org.flywaydb.core.Flyway;

/** Applies and validates a Flyway history. The arguments are a JDBC URL and the history's directory. */
public class Migrate {
    public static void main(String[] args) {
        Flyway flyway = Flyway.configure().dataSource(args[0], "root", "").locations("filesystem:" + args[1]).load();
        flyway.migrate();
        flyway.validate();
    }
}
