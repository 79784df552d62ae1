import java.io.FileReader;
import java.util.Properties;
import org.apache.spark.sql.SparkSession;

/** `spark DEFAULTS QUERY` runs a query in a local Spark with a spark-defaults.conf, and prints each row as JSON. */
public class Spark {
  public static void main(String[] arguments) throws Exception {
    Properties defaults = new Properties();
    defaults.load(new FileReader(arguments[0]));
    SparkSession.Builder builder = SparkSession.builder().master("local[2]");
    builder.config("spark.ui.enabled", false).config("spark.driver.host", "127.0.0.1");
    defaults.stringPropertyNames().forEach(name -> builder.config(name, defaults.getProperty(name)));
    try (SparkSession spark = builder.getOrCreate()) {
      spark.sql(arguments[1]).toJSON().collectAsList().forEach(System.out::println);
    }
  }
}
