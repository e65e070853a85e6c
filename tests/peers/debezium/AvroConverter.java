import com.fasterxml.jackson.databind.ObjectMapper;
import io.apicurio.registry.utils.converter.avro.AvroData;
import io.apicurio.registry.utils.converter.avro.AvroDataConfig;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.storage.Converter;

/**
 * Writes Avro with Confluent's framing, and registers its schemas at {@code schema.registry.url} with Confluent's API.
 *
 * <p>Confluent's own converter is not on Maven Central. Schemas and values come from Apicurio's AvroData, which is derived
 * from Confluent's.
 */
final class AvroConverter implements Converter {
    private final Map<List<Object>, Integer> ids = new HashMap<>();
    private AvroData data;
    private String registry;
    private String suffix;

    @Override
    public void configure(Map<String, ?> config, boolean isKey) {
        data = new AvroData(new AvroDataConfig(config));
        registry = (String) config.get("schema.registry.url");
        suffix = isKey ? "-key" : "-value";
    }

    @Override
    public byte[] fromConnectData(String topic, Schema schema, Object value) {
        if (value == null) {
            return null;
        }
        var avroSchema = data.fromConnectSchema(schema);
        int id = ids.computeIfAbsent(List.of(topic, avroSchema), unused -> register(topic + suffix, avroSchema.toString()));
        var output = new ByteArrayOutputStream();
        output.writeBytes(ByteBuffer.allocate(5).put((byte) 0).putInt(id).array());
        try {
            var encoder = EncoderFactory.get().directBinaryEncoder(output, null);
            new GenericDatumWriter<>(avroSchema).write(data.fromConnectData(schema, value), encoder);
        } catch (IOException error) {
            throw new DataException(error);
        }
        return output.toByteArray();
    }

    private int register(String subject, String schema) {
        var json = new ObjectMapper();
        var request = HttpRequest.newBuilder(URI.create(registry + "/subjects/" + subject + "/versions"))
            .version(HttpClient.Version.HTTP_1_1).header("Content-Type", "application/vnd.schemaregistry.v1+json")
            .POST(HttpRequest.BodyPublishers.ofString(json.createObjectNode().put("schema", schema).toString())).build();
        try {
            var response = HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString());
            if (response.statusCode() != 200) {
                throw new IOException(response.body());
            }
            return json.readTree(response.body()).get("id").asInt();
        } catch (IOException | InterruptedException error) {
            throw new DataException("cannot register " + subject + ": " + error, error);
        }
    }

    @Override
    public SchemaAndValue toConnectData(String topic, byte[] value) {
        throw new UnsupportedOperationException("this converter only writes");
    }
}
