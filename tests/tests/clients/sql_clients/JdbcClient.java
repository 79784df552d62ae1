import java.sql.*;
import java.time.Instant;
import java.util.*;

/** Uses the catalog through JDBC. The PG* variables name the hub and a reader of the dataset "photos". */
public class JdbcClient {
  static void check(Object found, Object expected) {
    if (!expected.equals(found)) throw new AssertionError("expected " + expected + ", found " + found);
  }

  static List<String> column(ResultSet rows, String name) throws SQLException {
    var values = new ArrayList<String>();
    while (rows.next()) values.add(rows.getString(name));
    return values;
  }

  static void statements(Connection db) throws SQLException {
    var statement = db.prepareStatement(
        "select name, sum(files), max(created_at), avg(files) from public.datasets"
            + " where name = ? and files >= ? and created_at > ? group by name");
    var anHourAgo = Timestamp.from(Instant.now().minusSeconds(3600));
    // The first runs have no rows. From the fifth on, the driver reuses their description and asks for binary values.
    for (int least = 8; least > 0; least--) {
      statement.setString(1, "photos");
      statement.setInt(2, least);
      statement.setTimestamp(3, anHourAgo);
      var rows = statement.executeQuery();
      check(rows.next(), least <= 2);
      if (least > 2) continue;
      check(List.of(rows.getObject(1), rows.getObject(2), rows.getObject(4)), List.of("photos", 2L, 2.0));
      check(Math.round((rows.getTimestamp(3).getTime() - anHourAgo.getTime()) / 3.6e6), 1L);
      check(rows.getMetaData().getColumnTypeName(3), "timestamptz");
    }
    db.setAutoCommit(false);
    db.setReadOnly(true);
    var paged = db.prepareStatement("select value from json_each('[1, 2, 3, 4, 5]')");
    paged.setFetchSize(2);
    check(column(paged.executeQuery(), "value"), List.of("1", "2", "3", "4", "5"));
    db.commit();
    check(db.getTransactionIsolation(), Connection.TRANSACTION_READ_COMMITTED);
    check(List.of(db.isValid(60), db.getSchema()), List.of(true, "public"));
  }

  static void metadata(DatabaseMetaData meta) throws SQLException {
    check(column(meta.getCatalogs(), "TABLE_CAT"), List.of("fluvial"));
    check(column(meta.getSchemas(), "TABLE_SCHEM").contains("public"), true);
    var tables = meta.getTables("fluvial", "public", "%", new String[] {"TABLE"});
    check(column(tables, "TABLE_NAME").containsAll(List.of("datasets", "versions")), true);
    check(column(meta.getTables(null, null, "datasets", null), "REMARKS").get(0).isEmpty(), false);
    check(column(meta.getColumns(null, null, "datasets", "%"), "COLUMN_NAME").get(0), "namespace");
    check(column(meta.getColumns(null, "public", "datasets", "created\\_at"), "TYPE_NAME"), List.of("timestamptz"));
    check(meta.getPrimaryKeys(null, "public", "datasets").next(), false);
    check(meta.getImportedKeys(null, "public", "datasets").next(), false);
    check(meta.getIndexInfo(null, "public", "datasets", false, true).next(), false);
    check(meta.getFunctions(null, "public", "%").next(), false);
    check(column(meta.getTypeInfo(), "TYPE_NAME").contains("int8"), true);
    check(meta.getSQLKeywords().contains("limit"), true);
    check(meta.getMaxColumnNameLength(), 63);
  }

  public static void main(String[] arguments) throws SQLException {
    TimeZone.setDefault(TimeZone.getTimeZone("Asia/Tokyo"));
    var env = System.getenv();
    var url = "jdbc:postgresql://%s:%s/fluvial?sslmode=verify-full&sslrootcert=%s"
        .formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGSSLROOTCERT"));
    try (var db = DriverManager.getConnection(url, env.get("PGUSER"), env.get("PGPASSWORD"))) {
      metadata(db.getMetaData());
      statements(db);
    }
  }
}
