import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;

/** Prints a column of some queries, one value on each line. The arguments are a JDBC address and a token. */
public class Query {
    public static void main(String[] arguments) throws SQLException {
        try (var connection = DriverManager.getConnection(arguments[0], "anyone", arguments[1])) {
            print(connection.getMetaData().getTables(null, "shop", "sales", null), "TABLE_NAME");
            print(connection.createStatement().executeQuery("SELECT views FROM stock ORDER BY sku"), "views");
            var prepared = connection.prepareStatement("SELECT site + CAST(? AS BIGINT) AS n FROM stock WHERE sku = ?");
            prepared.setString(1, "10");
            prepared.setString(2, "sku2");
            print(prepared.executeQuery(), "n");
            prepared.close();
        }
        try (var connection = DriverManager.getConnection(arguments[0] + "&token=" + arguments[1])) {
            print(connection.createStatement().executeQuery("SELECT count(*) AS n FROM stock"), "n");
        }
    }

    static void print(ResultSet rows, String column) throws SQLException {
        try (rows) {
            while (rows.next()) {
                System.out.println(rows.getObject(column));
            }
        }
    }
}
