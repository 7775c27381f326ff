// The checks of ../gateway.rs with JDBC, which declares its own types, and receives binary results
// from the sixth execution.

import java.math.BigDecimal;
import java.sql.*;
import java.time.*;
import java.util.*;
import org.postgresql.PGConnection;
import org.postgresql.util.PSQLException;

public class Jdbc {
    static Connection connect() throws SQLException {
        String url = "jdbc:postgresql://127.0.0.1:" + System.getenv("PGPORT") + "/aspen";
        Connection connection = DriverManager.getConnection(url, "app", System.getenv("PGPASSWORD"));
        // A pool does this to each new connection.
        connection.setTransactionIsolation(connection.getTransactionIsolation());
        expect(connection.isValid(60), true);
        return connection;
    }

    static void expect(Object found, Object wanted) {
        if (!Objects.deepEquals(found, wanted)) {
            throw new AssertionError(found + " is not " + wanted);
        }
    }

    static PreparedStatement prepare(Connection connection, String sql, Object... values)
            throws SQLException {
        PreparedStatement statement = connection.prepareStatement(sql);
        for (int index = 0; index < values.length; index++) {
            statement.setObject(index + 1, values[index]);
        }
        return statement;
    }

    static void roundTrips(Connection connection) throws SQLException {
        Object[] sent = {
            true, (short) -128, 65535, Long.MIN_VALUE, new BigDecimal("18446744073709551615"),
            0.1f, 1.0 / 3, new BigDecimal("-1000.10"), "\u00e9", "it's \\", "dark-blue",
            new byte[] {0, -1}, java.sql.Date.valueOf("1999-12-31"),
            Timestamp.from(Instant.parse("2030-01-31T08:00:00.123456Z")), UUID.randomUUID(),
            "{\"big_number\":\"18446744073709551615\",\"price\":\"0.10\",\"tags\":[\"a\"]}", null,
        };
        PreparedStatement echo = prepare(connection, "CALL wire.echo(?" + ",?".repeat(16) + ")", sent);
        for (int round = 0; round < 7; round++) {
            ResultSet row = echo.executeQuery();
            row.next();
            for (int index = 0; index < sent.length; index++) {
                Object received = row.getObject(index + 1);
                if (sent[index] instanceof String) {
                    received = received.toString();
                } else if (sent[index] instanceof Short) {
                    received = row.getShort(index + 1);
                }
                expect(received, sent[index]);
            }
        }

        Object list = connection.createArrayOf("numeric", new BigDecimal[] {new BigDecimal("1E-7")});
        ResultSet numbers = prepare(connection, "CALL wire.decimals(?)", list).executeQuery();
        numbers.next();
        expect(numbers.getBigDecimal(1), new BigDecimal("1E-7"));

        CallableStatement total = connection.prepareCall("{? = call wire.total(?)}");
        total.registerOutParameter(1, Types.BIGINT);
        total.setString(2, "a");
        total.execute();
        expect(total.getLong(1), 0L);
        prepare(connection, "CALL wire.reset(?)", "a").executeUpdate();
    }

    public static void main(String[] arguments) throws Exception {
        Connection connection = connect();
        roundTrips(connection);
        System.out.println("types ok");

        // Inside a block, the fetch size makes the driver use a named portal.
        connection.setAutoCommit(false);
        PreparedStatement lines = prepare(connection, "SELECT * FROM wire.lines(?, ?, 0)", "a", 3);
        lines.setFetchSize(2);
        int count = 0;
        for (ResultSet rows = lines.executeQuery(); rows.next(); ) {
            count++;
        }
        connection.setAutoCommit(true);
        System.out.println("rows " + count);

        String add = "CALL wire.add(?, ?)";
        try {
            prepare(connection, add, "refused", -1).execute();
        } catch (PSQLException error) {
            String detail = error.getServerErrorMessage().getDetail();
            System.out.println("error " + error.getSQLState() + " " + detail);
        }

        connection.setAutoCommit(false);
        try {
            prepare(connection, add, "refused", 1).execute();
        } catch (SQLException error) {
            System.out.println("block " + error.getSQLState());
        }
        connection.rollback();
        connection.setAutoCommit(true);

        String once = "CALL wire.add(?, ?, idempotency_key => ?)";
        try {
            prepare(connection, once, "cut-counter", 5, "key").execute();
        } catch (SQLException error) {
            System.out.println("cut failed");
        }
        connection = connect();
        ResultSet total = prepare(connection, once, "cut-counter", 5, "key").executeQuery();
        total.next();
        System.out.println("repeat " + total.getLong(1));

        prepare(connection, "LISTEN total AS SELECT * FROM wire.total(?)", "cut-counter").execute();
        var notifications = connection.unwrap(PGConnection.class).getNotifications(60_000);
        System.out.println("listen " + notifications[0].getParameter());

        PreparedStatement batch = prepare(connection, add, "refused", 1);
        for (int call = 0; call < 1000; call++) {
            batch.addBatch();
        }
        try {
            batch.executeBatch();
        } catch (SQLException error) {
            System.out.println("batch " + error.getSQLState());
        }
    }
}
