import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.TimeUnit;

/** Writes with JDBC, and cancels each statement that takes too long. tests/databases/stores/timeouts.rs runs it. */
public class WithJdbc {
    static final int THREADS = 12;
    static final ScheduledExecutorService TIMERS = Executors.newScheduledThreadPool(THREADS);

    public static void main(String[] arguments) {
        for (int thread = 0; thread < THREADS; thread++) {
            String writer = "jdbc-" + thread;
            new Thread(() -> write(arguments, writer)).start();
        }
    }

    static void write(String[] arguments, String writer) {
        boolean isPostgres = arguments[0].equals("postgres");
        String address = "://" + arguments[1] + ":" + arguments[2];
        String url = isPostgres
            ? "jdbc:postgresql" + address + "/postgres"
            : "jdbc:mariadb" + address + "/app?allowPublicKeyRetrieval=true&connectTimeout=1000";
        String insert = isPostgres
            ? "INSERT INTO writes (writer, number) VALUES (?, ?) ON CONFLICT DO NOTHING"
            : "INSERT IGNORE INTO writes (writer, number) VALUES (?, ?)";
        long number = 0;
        while (true) {
            pause();
            try (Connection connection = DriverManager.getConnection(url, arguments[3], arguments[4]);
                 PreparedStatement statement = connection.prepareStatement(insert)) {
                for (; ; number++) {
                    statement.setString(1, writer);
                    statement.setLong(2, number);
                    execute(statement);
                    System.out.println("ok " + writer + " " + number);
                    pause();
                }
            } catch (SQLException repeated) {
                continue;
            }
        }
    }

    /** The timer of setQueryTimeout does the same, but only after whole seconds. */
    static void execute(PreparedStatement statement) throws SQLException {
        ScheduledFuture<?> timer = TIMERS.schedule(() -> {
            statement.cancel();
            return null;
        }, 300, TimeUnit.MILLISECONDS);
        try {
            statement.executeUpdate();
        } finally {
            timer.cancel(false);
        }
    }

    static void pause() {
        try {
            Thread.sleep(50);
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException(interrupted);
        }
    }
}
