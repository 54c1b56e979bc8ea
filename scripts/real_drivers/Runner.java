import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ParameterMetaData;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.util.HexFormat;
import java.util.StringJoiner;

/** Runs the steps on standard input through Connector/J. matrix.py describes the arguments and the steps. */
final class Runner {
    private static Connection connection;
    private static PreparedStatement prepared;

    private static Object parameter(String field) {
        String[] parts = field.split(":", 2);
        String text = parts[1];
        return switch (parts[0]) {
            case "null" -> null;
            case "int" -> Long.valueOf(text);
            case "uint" -> new BigInteger(text);
            case "double" -> Double.valueOf(text);
            case "decimal" -> new BigDecimal(text);
            case "bool" -> Boolean.valueOf(text);
            case "bytes" -> HexFormat.of().parseHex(text);
            case "date" -> LocalDate.parse(text);
            case "datetime" -> LocalDateTime.parse(text);
            case "time" -> LocalTime.parse(text);
            default -> text;
        };
    }

    private static String show(Object value) {
        if (value == null) {
            return "NULL";
        }
        Object text = value instanceof byte[] bytes ? HexFormat.of().formatHex(bytes) : value;
        return value.getClass().getSimpleName() + ":" + text;
    }

    private static String describe(Statement statement, boolean hasRows) throws SQLException {
        if (!hasRows) {
            return "affected " + statement.getUpdateCount();
        }
        StringBuilder answer = new StringBuilder("rows ");
        try (ResultSet rows = statement.getResultSet()) {
            while (rows.next()) {
                StringJoiner row = new StringJoiner(", ", "(", ")");
                for (int column = 1; column <= rows.getMetaData().getColumnCount(); column++) {
                    row.add(show(rows.getObject(column)));
                }
                answer.append(row);
            }
        }
        return answer.toString();
    }

    private static String prepare(String sql) throws SQLException {
        if (prepared != null) {
            prepared.close();
            prepared = null;
        }
        prepared = connection.prepareStatement(sql);
        ParameterMetaData metadata = prepared.getParameterMetaData();
        StringJoiner types = new StringJoiner(", ", "prepared ", "");
        for (int index = 1; index <= metadata.getParameterCount(); index++) {
            types.add(metadata.getParameterTypeName(index));
        }
        return types.toString();
    }

    private static String run(String[] step) throws SQLException {
        if (step[0].equals("text")) {
            try (Statement statement = connection.createStatement()) {
                return describe(statement, statement.execute(step[1]));
            }
        }
        if (step[0].equals("prepare")) {
            return prepare(step[1]);
        }
        if (prepared == null) {
            return "not prepared";
        }
        for (int index = 1; index < step.length; index++) {
            prepared.setObject(index, parameter(step[index]));
        }
        return describe(prepared, prepared.execute());
    }

    public static void main(String[] arguments) throws Exception {
        // Without the second option, the driver hides a failure to prepare by sending the statement as text.
        String url = "jdbc:mysql://%s:%s/%s?useServerPrepStmts=true&emulateUnsupportedPstmts=false"
                .formatted(arguments[0], arguments[1], arguments[4]);
        url += "&sslMode=DISABLED";
        for (String line : new String(System.in.readAllBytes(), StandardCharsets.UTF_8).split("\n")) {
            // The driver closes the connection after a protocol error, which must not affect later tests.
            if (connection == null || connection.isClosed()) {
                connection = DriverManager.getConnection(url, arguments[2], arguments[3]);
            }
            String answer;
            try {
                answer = run(line.split("\t"));
            } catch (SQLException error) {
                answer = error.getErrorCode() == 0
                        ? "client error " + error.getMessage()
                        : "error " + error.getErrorCode() + " " + error.getSQLState();
            }
            answer = answer.replace("\n", "\\n").replace("\0", "\\0");
            System.out.writeBytes((answer + "\n").getBytes(StandardCharsets.UTF_8));
        }
        System.out.flush();
    }
}
