import io.openlineage.client.Clients;
import io.openlineage.client.OpenLineage;
import io.openlineage.client.OpenLineage.RunEvent.EventType;
import java.net.URI;
import java.time.ZonedDateTime;
import java.util.List;
import java.util.UUID;

/**
 * Sends one event with OpenLineage's Java client, which reads `openlineage.yml`. Like Spark's listener, it names the
 * output by its directory, and gives its table as a symlink.
 *
 * <p>Arguments: TYPE RUN_ID JOB_NAMESPACE JOB INPUT_DIRECTORY OUTPUT_DIRECTORY WAREHOUSE TABLE
 */
public class Report {
  public static void main(String[] args) throws Exception {
    var lineage = new OpenLineage(URI.create("urn:fluvial:test"));
    var table = lineage.newSymlinksDatasetFacetIdentifiers(args[6], args[7], "TABLE");
    var facets = lineage.newDatasetFacetsBuilder().symlinks(lineage.newSymlinksDatasetFacet(List.of(table))).build();
    var event = lineage.newRunEventBuilder()
        .eventType(EventType.valueOf(args[0]))
        .eventTime(ZonedDateTime.now())
        .run(lineage.newRunBuilder().runId(UUID.fromString(args[1])).build())
        .job(lineage.newJobBuilder().namespace(args[2]).name(args[3]).build())
        .inputs(List.of(lineage.newInputDatasetBuilder().namespace("file").name(args[4]).build()))
        .outputs(List.of(lineage.newOutputDatasetBuilder().namespace("file").name(args[5]).facets(facets).build()))
        .build();
    try (var client = Clients.newClient()) {
      client.emit(event);
    }
  }
}
