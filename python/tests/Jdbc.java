import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.lang.reflect.Method;
import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.Date;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.ResultSetMetaData;
import java.sql.SQLException;
import java.sql.Time;
import java.sql.Timestamp;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/** Calls a JDBC driver for test_jdbc.py. Each line of the input is a request, and gets one line. Tabs separate the words of both. */
public final class Jdbc {
    private Connection connection;

    public static void main(String[] arguments) throws IOException {
        Jdbc jdbc = new Jdbc();
        BufferedReader requests = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = requests.readLine(); line != null; line = requests.readLine()) {
            List<String> answer = new ArrayList<>(List.of("ok"));
            try {
                jdbc.answer(line.split("\t"), answer);
            } catch (Exception error) {
                answer = List.of("failed", error + " " + error.getCause());
            }
            System.out.println(String.join("\t", answer).replace("\n", "\\n"));
        }
        System.exit(0);
    }

    private void answer(String[] words, List<String> answer) throws SQLException {
        switch (words[0]) {
            case "connect" -> connection = words.length == 2
                    ? DriverManager.getConnection(words[1])
                    : DriverManager.getConnection(words[1], words[2], words[3]);
            case "close" -> connection.close();
            case "facts" -> facts(answer);
            case "tables" -> add(connection.getMetaData().getTables(null, words[1], words[2], null), answer, "TABLE_NAME");
            case "columns" -> add(connection.getMetaData().getColumns(null, null, words[1], words[2]), answer,
                    "TYPE_NAME", "COLUMN_SIZE", "DECIMAL_DIGITS");
            default -> query(words, answer);
        }
    }

    private void query(String[] words, List<String> answer) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(words[1])) {
            for (int number = 1; number + 1 < words.length; number++) {
                bind(statement, number, words[number + 1]);
            }
            try (ResultSet rows = statement.executeQuery()) {
                ResultSetMetaData columns = rows.getMetaData();
                while (rows.next()) {
                    answer.add(switch (words[0]) {
                        case "instants" -> rows.getTimestamp(1).toInstant().toString();
                        case "types" -> columns.getColumnTypeName(1) + " " + columns.getPrecision(1) + " " + columns.getScale(1);
                        default -> text(rows.getObject(1));
                    });
                }
            }
        }
    }

    private static void bind(PreparedStatement statement, int number, String parameter) throws SQLException {
        String[] typed = parameter.split(" ", 2);
        switch (typed[0]) {
            case "timestamp" -> statement.setTimestamp(number, Timestamp.valueOf(typed[1]));
            case "date" -> statement.setDate(number, Date.valueOf(typed[1]));
            case "time" -> statement.setTime(number, Time.valueOf(typed[1]));
            case "decimal" -> statement.setBigDecimal(number, new BigDecimal(typed[1]));
            case "long" -> statement.setLong(number, Long.parseLong(typed[1]));
            case "string" -> statement.setString(number, typed[1]);
            case "null" -> statement.setObject(number, null);
            default -> throw new IllegalArgumentException(parameter);
        }
    }

    /** Calls every method that has no arguments or only numbers. */
    private void facts(List<String> answer) throws SQLException {
        for (Method method : DatabaseMetaData.class.getMethods()) {
            if (Arrays.stream(method.getParameterTypes()).allMatch(type -> type == int.class)) {
                Object[] numbers = new Object[method.getParameterCount()];
                Arrays.fill(numbers, method.getName().contains("Isolation") ? Connection.TRANSACTION_NONE : ResultSet.TYPE_FORWARD_ONLY);
                try {
                    Object value = method.invoke(connection.getMetaData(), numbers);
                    answer.add(method.getName() + "=" + value);
                    if (value instanceof ResultSet rows) {
                        rows.close();
                    }
                } catch (ReflectiveOperationException error) {
                    answer.add(method.getName() + "=throws " + error.getCause());
                }
            }
        }
    }

    private static void add(ResultSet rows, List<String> answer, String... columns) throws SQLException {
        try (rows) {
            while (rows.next()) {
                for (String column : columns) {
                    answer.add(text(rows.getObject(column)));
                }
            }
        }
    }

    private static String text(Object value) {
        return value instanceof byte[] bytes ? Arrays.toString(bytes) : String.valueOf(value);
    }
}
